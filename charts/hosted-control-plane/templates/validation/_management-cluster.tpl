{{/* Errors for values that this management cluster cannot serve. */}}
{{- $version := .Capabilities.KubeVersion.Version }}

{{- /* Kubernetes enables image volumes by default from 1.35 on. */}}
{{- $usesImageVolumes := eq .Values.images.supervisorDelivery "ImageVolume" }}
{{- if and $usesImageVolumes (semverCompare "<1.35.0-0" $version) }}
  - Image volumes need Kubernetes 1.35, but the management cluster has {{ $version }}. Set
    images.supervisorDelivery to InitContainer. With `helm template`, pass --kube-version.
{{- end }}

{{- /* k3s serves its own API on port 6443. A release that already has the port must still upgrade. */}}
{{- $isK3s := contains "+k3s" $version }}
{{- $protectsK3sPort := and $isK3s (not .Values.apiServer.service.allowK3sAPIPort) }}
{{- if and $protectsK3sPort (not (include "pilothouse.alreadyHasK3sPort" .)) }}
  {{- include "pilothouse.validate.k3sPort" (dict "section" "apiServer" "service" .Values.apiServer.service) }}

  {{- if .Values.konnectivity.enabled }}
    {{- $service := include "pilothouse.konnectivityService" . | fromYaml }}
    {{- include "pilothouse.validate.k3sPort" (dict "section" "konnectivity" "service" $service) }}
  {{- end }}
{{- end }}

{{/* Errors for a Service that would take the port of k3s. Argument: dict with section and service
     (its values). */}}
{{- define "pilothouse.validate.k3sPort" }}
  {{- /* ServiceLB claims the ports of each LoadBalancer Service without a class on every node. */}}
  {{- $usesServiceLB := and (eq .service.type "LoadBalancer") (not .service.loadBalancerClass) }}

  {{- /* The Service's values count as its main port, which is the only one without a name. */}}
  {{- range $port := append (.service.additionalPorts | default list) .service }}
    {{- $key := empty $port.name | ternary "port" "additionalPorts" }}
    {{- if and $usesServiceLB (eq (int $port.port) 6443) }}
      - On k3s, ServiceLB would take port 6443 on every node from the management cluster's own API. Set
        {{ $.section }}.service.{{ $key }} to a free port, such as
        7443. If ServiceLB is disabled, set apiServer.service.allowK3sAPIPort to true.
    {{- end }}
  {{- end }}
{{- end }}

{{/* "true" if an existing load balancer of the release has port 6443, or nothing. Argument: context. */}}
{{- define "pilothouse.alreadyHasK3sPort" }}
  {{- $hasPort := false }}
  {{- range $component := list "kube-apiserver" "konnectivity" }}
    {{- $name := printf "%s-%s" (include "pilothouse.release" $) $component }}
    {{- $spec := lookup "v1" "Service" $.Release.Namespace $name | dig "spec" dict }}
    {{- range $port := $spec.ports }}
      {{- $isK3sPort := and (eq $spec.type "LoadBalancer") (eq (int $port.port) 6443) }}
      {{- $hasPort = or $hasPort $isK3sPort }}
    {{- end }}
  {{- end }}

  {{- if $hasPort }}true{{ end }}
{{- end }}
