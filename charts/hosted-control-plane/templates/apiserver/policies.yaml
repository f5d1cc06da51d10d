{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (list $ "kube-apiserver" "AlwaysAllow") }}
---
{{- end }}
{{ $replicas := include "pilothouse.ingressFrom" (list $ (list "kube-apiserver") (list 6443 8686)) | fromYamlArray }}
{{- $clients := list (dict "ports" (list (dict "protocol" "TCP" "port" 6443))) }}
{{- with .Values.networkPolicies.apiServerFrom }}
{{- $names := append (include "pilothouse.componentNames" "apiServerClient" | fromYamlArray) "test" }}
{{- $internal := include "pilothouse.ingressFrom" (list $ $names (list 6443)) | fromYamlArray }}
{{- $clients = append $internal (dict "from" . "ports" (list (dict "protocol" "TCP" "port" 6443))) }}
{{- end }}
{{- include "pilothouse.networkPolicy" (list $ "kube-apiserver" (concat $replicas $clients) (list 6443 8686)) }}
