{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (list $ "kube-apiserver" "AlwaysAllow") }}
---
{{- end }}
{{ $replicas := include "pilothouse.ingressFrom" (list $ (list "kube-apiserver") (list 6443 8686)) | fromYamlArray }}
{{- $controllers := include "pilothouse.componentNames" "leaderElected" | fromYamlArray }}
{{- $ports := list (dict "protocol" "TCP" "port" 6443) }}
{{- $internalPorts := list 6443 }}
{{- if (.Values.hibernation).after }}
{{- $ports = append $ports (dict "protocol" "TCP" "port" 6444) }}
{{- $internalPorts = append $internalPorts 6444 }}
{{- /* Every component that sleeps asks whether the API servers are idle. */}}
{{- $controllers = concat $controllers (list "konnectivity" "cluster-bootstrap") }}
{{- end }}
{{- if include "pilothouse.nodeProxyAddress" . }}
{{- $ports = append $ports (dict "protocol" "TCP" "port" 6445) }}
{{- end }}
{{- $health := include "pilothouse.ingressFrom" (list $ $controllers (list 8686)) | fromYamlArray }}
{{- range .Values.apiServer.service.additionalPorts }}
{{- $ports = append $ports (dict "protocol" (.protocol | default "TCP") "port" (.targetPort | default .port)) }}
{{- end }}
{{- $clients := list (dict "ports" $ports) }}
{{- with .Values.networkPolicies.apiServerFrom }}
{{- $names := append (include "pilothouse.componentNames" "apiServerClient" | fromYamlArray) "test" }}
{{- $internal := include "pilothouse.ingressFrom" (list $ $names $internalPorts) | fromYamlArray }}
{{- $clients = append $internal (dict "from" . "ports" $ports) }}
{{- end }}
{{- include "pilothouse.networkPolicy" (list $ "kube-apiserver" (concat $replicas $clients $health) (list 6443 8686)) }}
