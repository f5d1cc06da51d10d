{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "kube-scheduler") }}
---
{{- end }}
{{ include "pilothouse.networkPolicy" (dict "root" $ "name" "kube-scheduler" "metricsPorts" (list 8686 10259)) }}
