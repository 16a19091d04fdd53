{{- $labels := include "keyquorum.labels" (list . "operator") }}
{{- $when := .Values.founding.when }}
{{- if or (eq $when "always") (and (eq $when "install") .Release.IsInstall) }}
{{- $args := concat (list "init" "--if-all-empty" "--wait=10m") .Values.founding.settings }}
{{- $pod := include "keyquorum.operatorPod" (dict "root" . "args" $args) }}
# This Job is not a hook. "helm install --wait" runs hooks when the pods are ready, and the pods become ready only after
# this Job has founded the cluster. A Job cannot be changed, so its name includes a hash of its content.
apiVersion: batch/v1
kind: Job
metadata: {{- include "keyquorum.metadata" (list . "operator" (print "-found-" (sha256sum $pod | trunc 6))) | nindent 2 }}
spec:
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec: {{- $pod | nindent 6 }}
{{- end }}
{{- with .Values.backup.claim }}
{{- $args := list "backup" "create" "--output=/backups/$(POD).backup" }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "keyquorum.metadata" (list $ "operator" "-backup") | nindent 2 }}
spec:
  schedule: {{ quote $.Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec: {{- include "keyquorum.operatorPod" (dict "root" $ "args" $args "claim" .) | nindent 10 }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- include "keyquorum.metadata" (list . "operator" "-status") | nindent 2 }}
  annotations: {helm.sh/hook: test}
spec: {{- include "keyquorum.operatorPod" (dict "root" . "args" (list "status")) | nindent 2 }}
