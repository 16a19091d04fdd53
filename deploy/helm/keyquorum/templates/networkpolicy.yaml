{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- if and .Values.gateway.enabled (not $policy.proxies) }}
{{- fail "networkPolicy.proxies: name the pods that may reach the gateway" }}
{{- end }}
{{- if and .Values.serviceMonitor.enabled (not $policy.monitoring) }}
{{- fail "networkPolicy.monitoring: name the pods of Prometheus" }}
{{- end }}
# One policy covers all pods of the release: only nodes listen at 7400 to 7402, and only gateways at 7480.
# A rule with an empty "from" would admit everybody, so it is left out.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "keyquorum.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "keyquorum.labels" (list .) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [port: 7401, port: 7402, {port: 7402, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {{- include "keyquorum.labels" (list . "node") | nindent 14 }}
    - ports: [port: 7400]
      from:
        - podSelector:
            matchLabels: {{- include "keyquorum.labels" (list .) | nindent 14 }}
    {{- range $port, $peers := dict "7400" $policy.clients "7403" $policy.monitoring "7480" $policy.proxies }}
    {{- if $peers }}
    - ports: [port: {{ $port }}]
      from: {{ toJson $peers }}
    {{- end }}
    {{- end }}
{{- end }}
