{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "keyquorum.metadata" (list . "") | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "keyquorum.labels" (list .) | nindent 6 }}
  endpoints:
    - port: probes
      relabelings:
        # The dashboard tells clusters apart by the job. The alerts look for "keyquorum" and "gateway" in it.
        - sourceLabels: [__meta_kubernetes_service_name]
          regex: .*-(peers|gateway)
          targetLabel: job
          replacement: keyquorum/{{ print .Release.Namespace "/" .Release.Name | replace "gateway" "gw" }}/$1
        # The operator's label of this name would rename that of the gateway's metrics to exported_endpoint.
        - {action: labeldrop, regex: endpoint}
{{- end }}
