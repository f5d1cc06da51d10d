{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (list $ "certificate-authority" "AlwaysAllow") }}
---
{{- end }}
{{ $callers := without (include "pilothouse.componentNames" "" | fromYamlArray) "certificate-authority" }}
{{- $ingress := include "pilothouse.ingressFrom" (list $ $callers (list 8443)) | fromYamlArray }}
{{- include "pilothouse.networkPolicy" (list $ "certificate-authority" $ingress (list 8686)) }}
