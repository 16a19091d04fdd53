# docs/operating/kubernetes.md explains the Secrets that these pods need.

image:
  repository: "" # required: where you have pushed the image
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

clusterDomain: cluster.local

founding:
  # When the founding Job exists: install, always or never. It founds a cluster only if all nodes are empty.
  when: install
  settings: [] # of the new cluster, such as issuer=shop

certManager:
  # An issuer makes cert-manager write all certificates, such as {name: keyquorum-ca, kind: Issuer}.
  issuerRef: {}

nodes:
  replicas: 3 # with 1, "helm test" fails unless the cluster has the setting wanted-voters=1
  args: [--audit-keep-size=2GiB] # more flags of "keyquorum serve"
  storage: 10Gi
  storageClass: "" # default: the cluster's
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  # DoNotSchedule makes the spread over zones strict. All machines then need a zone label.
  zoneSpread: ScheduleAnyway
  # Whether two nodes may run on one machine. Only for trials.
  shareMachines: false
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

gateway:
  enabled: false
  replicas: 2
  args: [] # more flags of "keyquorum gateway"
  rules: [] # see docs/guides/gateway-rules.md; changes need no restart
  roles: [verifier] # of its certificate from cert-manager; --refresh needs refresher too
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}

backup:
  claim: "" # an existing PersistentVolumeClaim; naming one turns backups on
  schedule: "17 3 * * *"

serviceMonitor:
  enabled: false
  labels: {} # by which your Prometheus selects it

# Each list has the peers of a NetworkPolicy's "from". An empty list admits nobody.
networkPolicy:
  enabled: true
  clients: [podSelector: {}] # to the nodes' API: all pods of this namespace
  proxies: [] # to the gateway, which has no TLS and does not authenticate them
  monitoring: [] # to the metrics
