{{- if .Values.grafanaDashboard.enabled }}
{{- $labels := .Values.grafanaDashboard.labels | default dict }}
{{- if not $labels.grafana_dashboard }}
  {{- $labels = omit $labels "grafana_dashboard" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict
        "root" $ "name" "monitoring" "suffix" "dashboard" "custom" (dict "labels" $labels)) | nindent 2 }}
data:
  pilothouse.json: {{ .Files.Get "monitoring/dashboard.json" | fromJson | toJson | quote }}
{{- end }}
