{{/* Errors for values that this management cluster cannot serve. */}}
{{- $version := .Capabilities.KubeVersion.Version }}
{{- if and (eq .Values.images.supervisorDelivery "ImageVolume") (semverCompare "<1.35.0-0" $version) }}
  - Image volumes need Kubernetes 1.35, but the management cluster has {{ $version }}. Set
    images.supervisorDelivery to InitContainer. With `helm template`, pass --kube-version.
{{- end }}

{{- /* ServiceLB claims the ports of each LoadBalancer Service without a class on every node. */}}
{{- if and (contains "+k3s" $version) (not .Values.apiServer.service.allowK3sAPIPort) }}
  {{- $services := dict "apiServer" .Values.apiServer.service }}
  {{- if .Values.konnectivity.enabled }}
    {{- $_ := set $services "konnectivity" (include "pilothouse.konnectivityService" . | fromYaml) }}
  {{- end }}
  {{- /* A release that already has the port must still upgrade. */}}
  {{- $hasPort := false }}
  {{- range $component := list "kube-apiserver" "konnectivity" }}
    {{- $name := printf "%s-%s" (include "pilothouse.release" $) $component }}
    {{- $spec := lookup "v1" "Service" $.Release.Namespace $name | dig "spec" dict }}
    {{- range $spec.ports }}
      {{- $hasPort = or $hasPort (and (eq $spec.type "LoadBalancer") (eq (int .port) 6443)) }}
    {{- end }}
  {{- end }}
  {{- range $section, $service := $services }}
    {{- if and (eq $service.type "LoadBalancer") (not $service.loadBalancerClass) (not $hasPort) }}
      {{- range append ($service.additionalPorts | default list) $service }}
        {{- if eq (int .port) 6443 }}
          - On k3s, ServiceLB would take port 6443 on every node from the management cluster's own API. Set
            {{ $section }}.service.{{ if .name }}additionalPorts{{ else }}port{{ end }} to a free port, such as
            7443. If ServiceLB is disabled, set apiServer.service.allowK3sAPIPort to true.
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
