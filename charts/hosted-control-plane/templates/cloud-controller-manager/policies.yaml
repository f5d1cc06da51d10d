{{- if .Values.cloudControllerManager.enabled }}
{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "cloud-controller-manager") }}
---
{{- end }}
{{ include "pilothouse.networkPolicy" (dict
     "root" $ "name" "cloud-controller-manager" "metricsPorts" (list 8686 10258)) }}
{{- end }}
