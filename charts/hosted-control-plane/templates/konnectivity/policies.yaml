{{- if .Values.konnectivity.enabled }}
{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (list $ "konnectivity" "AlwaysAllow") }}
---
{{- end }}
{{ $apiServers := include "pilothouse.ingressFrom" (list $ (list "kube-apiserver") (list 8131 8686)) | fromYamlArray }}
{{- $replicas := include "pilothouse.ingressFrom" (list $ (list "konnectivity") (list 8686)) | fromYamlArray }}
{{- /* Agents run on the nodes, which are clients of the API servers too. */}}
{{- $agents := dict "ports" (list (dict "protocol" "TCP" "port" 8132)) }}
{{- with .Values.networkPolicies.apiServerFrom }}
{{- $_ := set $agents "from" . }}
{{- end }}
{{- include "pilothouse.networkPolicy" (list $ "konnectivity" (concat $apiServers $replicas (list $agents)) (list 8092 8686)) }}
{{- end }}
