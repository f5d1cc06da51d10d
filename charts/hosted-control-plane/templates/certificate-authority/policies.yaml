{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "certificate-authority") }}
---
{{- end }}
{{- $others := without (include "pilothouse.componentNames" "" | fromYamlArray) "certificate-authority" }}
{{- $callers := include "pilothouse.ingressRule" (dict "root" $ "components" $others "ports" (list 8443)) | fromYaml }}
{{ include "pilothouse.networkPolicy" (dict
     "root" $ "name" "certificate-authority" "ingress" (list $callers) "metricsPorts" (list 8686)) }}
