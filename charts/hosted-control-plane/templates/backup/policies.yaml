{{- if .Values.backup.url }}
{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (list $ "etcd-backup" "AlwaysAllow") }}
---
{{- end }}
{{ include "pilothouse.networkPolicy" (list $ "etcd-backup" list (list 8686) .Values.backup.egress) }}
{{- end }}
