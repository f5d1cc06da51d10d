{{- if .Values.grafanaDashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict
        "root" $ "name" "monitoring" "suffix" "dashboard" "custom" .Values.grafanaDashboard) | nindent 2 }}
data:
  pilothouse.json: {{ .Files.Get "monitoring/dashboard.json" | fromJson | toJson | quote }}
{{- end }}
