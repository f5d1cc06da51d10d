{{- if .Values.backup.url }}
{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "etcd-backup") }}
---
{{- end }}
{{ include "pilothouse.networkPolicy" (dict
     "root" $ "name" "etcd-backup" "metricsPorts" (list 8686) "egress" .Values.backup.egress) }}
{{- end }}
