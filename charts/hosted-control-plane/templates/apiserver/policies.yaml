{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (list $ "kube-apiserver" "AlwaysAllow") }}
---
{{- end }}
{{ $replicas := include "pilothouse.ingressFrom" (list $ (list "kube-apiserver") (list 6443 8686)) | fromYamlArray }}
{{- $controllers := include "pilothouse.componentNames" "leaderElected" | fromYamlArray }}
{{- $health := include "pilothouse.ingressFrom" (list $ $controllers (list 8686)) | fromYamlArray }}
{{- $ports := list (dict "protocol" "TCP" "port" 6443) }}
{{- range .Values.apiServer.service.additionalPorts }}
{{- $ports = append $ports (dict "protocol" (.protocol | default "TCP") "port" (.targetPort | default .port)) }}
{{- end }}
{{- $clients := list (dict "ports" $ports) }}
{{- with .Values.networkPolicies.apiServerFrom }}
{{- $names := append (include "pilothouse.componentNames" "apiServerClient" | fromYamlArray) "test" }}
{{- $internal := include "pilothouse.ingressFrom" (list $ $names (list 6443)) | fromYamlArray }}
{{- $clients = append $internal (dict "from" . "ports" $ports) }}
{{- end }}
{{- include "pilothouse.networkPolicy" (list $ "kube-apiserver" (concat $replicas $clients $health) (list 6443 8686)) }}
