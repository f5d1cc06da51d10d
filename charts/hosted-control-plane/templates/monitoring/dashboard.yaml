{{- if .Values.grafanaDashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "pilothouse.name" (list $ "dashboard") }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "pilothouse.labels" (list $ "monitoring") | fromYaml) .Values.grafanaDashboard.labels | toYaml | nindent 4 }}
data:
  pilothouse.json: {{ .Files.Get "monitoring/dashboard.json" | fromJson | toJson | quote }}
{{- end }}
