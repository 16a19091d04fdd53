# The values of the Keyquorum chart. The pods also need Secrets, which docs/operating/kubernetes.md shows how to create.

image:
  # Required: the repository to which you have pushed the image, such as registry.example/keyquorum.
  repository: ""
  # The tag that you have pushed. If it is empty, the chart's appVersion is used.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets with credentials for the registry.
  pullSecrets: []

# The DNS domain of your Kubernetes cluster. It is part of the host names in the nodes' certificates.
clusterDomain: cluster.local

# A Job founds (bootstraps) the Keyquorum cluster. It does so only if all nodes are empty.
founding:
  # When the Job is created: install (by "helm install" only), always or never.
  when: install
  # The settings of the new cluster, such as [issuer=shop].
  settings: []

certManager:
  # Have cert-manager create a CA that lasts ten years and keeps its key, and all certificates.
  createCA: false
  # Or name your own issuer, such as {name: keyquorum-ca, kind: Issuer}. It then signs, even with createCA.
  # docs/operating/kubernetes-certificates.md says what its CA needs.
  issuerRef: {}

# The CAs that all pods trust, in place of the ca.crt beside each certificate. Name a ConfigMap or a Secret.
trustBundle:
  configMap: ""
  secret: ""
  key: ca.crt

# Pods run with the user and group 65532. Set this where the platform chooses them and the fsGroup, as OpenShift does.
platformAssignsUser: false
# Fields for the security context of all pods, and for that of all containers. Each replaces the chart's field of the
# same name. The chart's own fields meet the Pod Security Standard "restricted".
podSecurityContext: {}
securityContext: {}

# The service account of all pods. It needs no permissions, and its token is not mounted.
serviceAccount:
  create: false
  # If it is empty, a created account has the release's name. Otherwise the namespace's default account is used.
  name: ""
  annotations: {}

nodes:
  # 1, 3, 5, 7 or 9. With 1, "helm test" fails unless the cluster has the setting wanted-voters=1.
  replicas: 3
  # Additional flags for "keyquorum serve". If you replace this list, keep a limit for the audit files in it.
  args: [--audit-keep-size=2GiB]
  # The size and the class of each node's volume. An empty class selects the default one.
  storage: 10Gi
  storageClass: ""
  # 1Gi is for about a million sessions, a tenth of them active: see "Sizing" in docs/reference/performance.md.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  # ScheduleAnyway spreads the nodes over zones where it can. DoNotSchedule insists on it, and needs a zone label on
  # every machine.
  zoneSpread: ScheduleAnyway
  # Whether two nodes may run on one machine. Use this only for trials.
  shareMachines: false
  nodeSelector: {}
  tolerations: []
  # It is added to the rule that keeps the nodes apart. To give your own podAntiAffinity, set shareMachines.
  affinity: {}
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  # An existing service account for these pods, in place of serviceAccount.
  serviceAccountName: ""
  # More entries for the container's env, envFrom and volumeMounts, and for the pod's volumes.
  extraEnv: []
  extraEnvFrom: []
  extraVolumeMounts: []
  extraVolumes: []

# Gateways verify tokens for a proxy or an ingress controller.
gateway:
  enabled: false
  replicas: 2
  # Additional flags for "keyquorum gateway".
  args: []
  # For how long reads continue during an outage of the cluster, such as 5m; at most 1h. It needs --method-from in args.
  # docs/guides/outages.md says what that gives up.
  grace: ""
  # Access rules, as in docs/guides/gateway-rules.md. The gateways apply changes without a restart.
  rules: []
  # The roles in the gateways' certificate, if cert-manager creates it. Add refresher for the flag --refresh or
  # for bound sessions, and revoker for /revoke.
  roles: [verifier]
  # A gateway fits its watches, connections and cache into the memory limit: see docs/reference/gateway.md.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}
  # An existing Secret with the password for /introspect, /revoke and /token. It becomes the flag --secret-file.
  # After you change the password, restart the gateways.
  secret:
    name: ""
    key: password
  # The annotations of the Deployment, and those of the Service.
  annotations: {}
  serviceAnnotations: {}
  # If it is empty, the gateways are spread over zones where that is possible.
  topologySpreadConstraints: []
  affinity: {}
  # The rest is as for the nodes.
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  serviceAccountName: ""
  extraEnv: []
  extraEnvFrom: []
  extraVolumeMounts: []
  extraVolumes: []

# The pods that found the cluster, create backups and run "helm test". They use the nodes' nodeSelector and tolerations.
# The values are as for the nodes.
jobs:
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  serviceAccountName: ""
  extraEnv: []
  extraEnvFrom: []
  extraVolumeMounts: []
  extraVolumes: []

backup:
  # To turn backups on, name an existing PersistentVolumeClaim. Each backup is a new file on it.
  claim: ""
  schedule: "17 3 * * *"

# A ServiceMonitor has the Prometheus Operator scrape the nodes and the gateways.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

# A PrometheusRule installs the alerts. The one for failed backups needs kube-state-metrics.
prometheusRule:
  enabled: false
  # The labels by which your Prometheus selects PrometheusRules.
  labels: {}
  # The alerts to leave out, such as [KeyquorumStatusWarnings].
  without: []

# Who may connect. Write each list like the "from" of a NetworkPolicy. An empty list admits nobody.
networkPolicy:
  enabled: true
  # Who may call the nodes. The default admits all pods of this namespace.
  clients: [podSelector: {}]
  # Who may call the gateways. Admit only your proxies, because a gateway has no TLS and does not authenticate callers.
  proxies: []
  # Who may read the metrics.
  monitoring: []
