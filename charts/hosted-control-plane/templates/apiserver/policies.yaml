{{- if .Values.podDisruptionBudgets }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "kube-apiserver") }}
---
{{- end }}
{{- $hibernates := include "pilothouse.hibernates" . }}

{{- /* The other replicas. */}}
{{- $replicas := dict "root" $ "components" (list "kube-apiserver") "ports" (list 6443 8686) }}
{{- $ingress := list (include "pilothouse.ingressRule" $replicas | fromYaml) }}

{{- /* Clients of the API. */}}
{{- $apiPorts := list 6443 }}
{{- $exposedPorts := list (dict "protocol" "TCP" "port" 6443) }}
{{- if $hibernates }}
  {{- $apiPorts = append $apiPorts 6444 }}
  {{- $exposedPorts = append $exposedPorts (dict "protocol" "TCP" "port" 6444) }}
{{- end }}
{{- if include "pilothouse.nodeProxyAddress" . }}
  {{- $exposedPorts = append $exposedPorts (dict "protocol" "TCP" "port" 6445) }}
{{- end }}
{{- range .Values.apiServer.service.additionalPorts }}
  {{- $port := dict "protocol" (.protocol | default "TCP") "port" (.targetPort | default .port) }}
  {{- $exposedPorts = append $exposedPorts $port }}
{{- end }}
{{- with $peers := .Values.networkPolicies.apiServerFrom }}
  {{- $clients := include "pilothouse.componentNames" "apiServerClient" | fromYamlArray }}
  {{- $internal := dict "root" $ "components" (append $clients "test") "ports" $apiPorts }}
  {{- $ingress = append $ingress (include "pilothouse.ingressRule" $internal | fromYaml) }}
  {{- $ingress = append $ingress (dict "from" $peers "ports" $exposedPorts) }}
{{- else }}
  {{- $ingress = append $ingress (dict "ports" $exposedPorts) }}
{{- end }}

{{- /* Clients of the supervisors. Every component that sleeps asks whether the API servers are idle. */}}
{{- $readers := include "pilothouse.componentNames" "leaderElected" | fromYamlArray }}
{{- if $hibernates }}
  {{- $readers = append $readers "konnectivity" }}
{{- end }}
{{- /* cluster-bootstrap reads etcd's free space. etcd's leader reads which members are in use. */}}
{{- $readers = concat $readers (list "cluster-bootstrap" "etcd") }}
{{- $health := dict "root" $ "components" $readers "ports" (list 8686) }}
{{- $ingress = append $ingress (include "pilothouse.ingressRule" $health | fromYaml) }}
{{ include "pilothouse.networkPolicy" (dict
     "root" $ "name" "kube-apiserver" "ingress" $ingress "metricsPorts" (list 6443 8686)) }}
