{{- if .Values.konnectivity.enabled }}
{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "konnectivity") }}
---
{{- end }}
{{- $apiServers := dict "root" $ "components" (list "kube-apiserver") "ports" (list 8131 8686) }}
{{- $replicas := dict "root" $ "components" (list "konnectivity") "ports" (list 8686) }}
{{- /* Agents run on the nodes, which are clients of the API servers too. */}}
{{- $agentRule := dict "ports" (list (dict "protocol" "TCP" "port" 8132)) }}
{{- with .Values.networkPolicies.apiServerFrom }}
  {{- $_ := set $agentRule "from" . }}
{{- end }}
{{- $ingress := list
      (include "pilothouse.ingressRule" $apiServers | fromYaml)
      (include "pilothouse.ingressRule" $replicas | fromYaml)
      $agentRule }}
{{ include "pilothouse.networkPolicy" (dict
     "root" $ "name" "konnectivity" "ingress" $ingress "metricsPorts" (list 8092 8686)) }}
{{- end }}
