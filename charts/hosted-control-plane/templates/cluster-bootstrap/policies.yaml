{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "cluster-bootstrap") }}
---
{{- end }}
{{ include "pilothouse.networkPolicy" (dict "root" $ "name" "cluster-bootstrap" "metricsPorts" (list 8686)) }}
