{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "kube-controller-manager") }}
---
{{- end }}
{{ include "pilothouse.networkPolicy" (dict
     "root" $ "name" "kube-controller-manager" "metricsPorts" (list 8686 10257)) }}
