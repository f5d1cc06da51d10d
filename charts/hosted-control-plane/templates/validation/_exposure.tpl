{{/* Errors in the API servers' Service, their routes and the proxies on nodes. */}}
{{- $api := .Values.apiServer }}
{{- $service := $api.service }}
{{- $isRouted := include "pilothouse.isRouted" . }}
{{- $routedHosts := include "pilothouse.routedHosts" . | fromYamlArray }}
{{- $proxyAddress := include "pilothouse.nodeProxyAddress" . }}

{{- /* The Service. */}}
{{- if and (eq $service.type "NodePort") (not (and $service.nodePort $api.externalAddresses)) }}
  - A NodePort Service needs a fixed port and an external address. Set apiServer.service.nodePort, and set
    apiServer.externalAddresses to the address of a node or of your load balancer.
{{- end }}
{{- if and (eq $service.type "ClusterIP") $service.nodePort }}
  - A ClusterIP Service has no node port. Set apiServer.service.type to NodePort or LoadBalancer, or remove
    apiServer.service.nodePort.
{{- end }}
{{- if and (eq $service.type "ClusterIP") $service.externalTrafficPolicy }}
  - A ClusterIP Service has no external traffic policy. Set apiServer.service.type to NodePort or LoadBalancer,
    or remove apiServer.service.externalTrafficPolicy.
{{- end }}
{{- if and (ne $service.type "LoadBalancer") (or $service.loadBalancerClass $service.loadBalancerSourceRanges) }}
  - A {{ $service.type }} Service has no load balancer. Set apiServer.service.type to LoadBalancer, or remove
    apiServer.service.loadBalancerClass and loadBalancerSourceRanges.
{{- end }}
{{- if and (eq (len ($service.ipFamilies | default list)) 2) (eq .Values.ipFamilyPolicy "SingleStack") }}
  - A SingleStack Service has one IP family. Set one entry in apiServer.service.ipFamilies, or remove
    ipFamilyPolicy.
{{- end }}
{{- range $service.additionalPorts }}
  {{- if or (eq .name "https") (eq (int .port) (int $service.port)) }}
    - The API already uses the name https and the port {{ int $service.port }}. Set another name and port in
      apiServer.service.additionalPorts.
  {{- end }}
  {{- /* Clients of this port would not count, so the API servers would stop while they are in use. */}}
  {{- $target := .targetPort | default .port | toString }}
  {{- if and ($.Values.hibernation).after (has $target (list "6443" "direct")) }}
    - With hibernation, port 6443 of a Pod neither wakes the API server nor keeps it awake. Set targetPort to
      https for {{ .name }} in apiServer.service.additionalPorts.
  {{- end }}
{{- end }}

{{- /* Routes. */}}
{{- if and $isRouted (not $routedHosts) }}
  - A TLSRoute or Ingress selects the control plane by host name. Add a host name to
    apiServer.externalAddresses.
{{- end }}
{{- if and $isRouted (not (or $api.endpointAddresses $proxyAddress (eq $service.type "LoadBalancer"))) }}
  - Pods reach the `kubernetes` Service by IP, which a TLSRoute or Ingress cannot route. Set
    addons.apiServerProxy.externalAddress to another host name that leads to the router, or set
    apiServer.endpointAddresses to a node port or TCP listener that leads to the API servers.
{{- end }}
{{- if $api.tlsRoute.enabled }}
  {{- if not (.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/TLSRoute") }}
    - The management cluster does not serve TLSRoute in gateway.networking.k8s.io/v1. Install the Gateway API
      CRDs of version 1.5 or later, or set apiServer.tlsRoute.enabled to false. With `helm template`, pass
      --api-versions=gateway.networking.k8s.io/v1/TLSRoute.
  {{- end }}
  {{- if not $api.tlsRoute.parentRefs }}
    - A TLSRoute needs a Gateway. Set apiServer.tlsRoute.parentRefs to a Gateway that has a TLS listener in
      Passthrough mode.
  {{- end }}
{{- end }}

{{- /* The proxies on nodes. */}}
{{- if $proxyAddress }}
  {{- $host := include "pilothouse.hostOf" $proxyAddress }}
  {{- $konnectivityHost := include "pilothouse.hostOf" .Values.konnectivity.externalAddress | lower }}
  {{- $isHostName := and $host (not (include "pilothouse.isIP" $host)) }}
  {{- if not $isRouted }}
    - Pods need a proxy only behind a router. Enable apiServer.tlsRoute or apiServer.ingress, or remove
      addons.apiServerProxy.externalAddress.
  {{- else if or (not $isHostName) (eq $host $konnectivityHost) (has $host $routedHosts) }}
    - The proxies on nodes need a host name of their own. Set addons.apiServerProxy.externalAddress to a name
      that leads to the router, and that neither the API nor konnectivity uses.
  {{- end }}

  {{- $ip := include "pilothouse.nodeProxyIP" . }}
  {{- $isIPv6 := contains ":" $ip }}
  {{- $cidr := printf "%s/%d" $ip ($isIPv6 | ternary 128 32) }}
  {{- $serviceSubnets := .Values.network.serviceSubnets | default list }}
  {{- $isUnusable := or
        (include "pilothouse.isLoopback" $ip)
        (ne $isIPv6 (first $serviceSubnets | default "" | contains ":")) }}
  {{- range $subnet := concat $serviceSubnets (.Values.network.podSubnets | default list) }}
    {{- $isUnusable = or $isUnusable (include "pilothouse.cidrContains" (dict "outer" $subnet "inner" $cidr)) }}
  {{- end }}
  {{- if $isUnusable }}
    - The proxies on nodes cannot listen at {{ $ip }}. Set addons.apiServerProxy.nodeAddress to an unused unicast
      IP in the family of the first Service subnet. It must be outside the Pod, Service, loopback and
      link-local ranges.
  {{- end }}
{{- end }}
