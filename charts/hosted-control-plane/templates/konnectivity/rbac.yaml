{{- if .Values.konnectivity.enabled }}
{{- $component := dict "root" $ "name" "konnectivity" }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  {{- include "pilothouse.supervisorRules" $component | nindent 2 }}
{{- end }}
