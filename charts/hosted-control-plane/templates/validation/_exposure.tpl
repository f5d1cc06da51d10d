{{/* Errors in the API servers' Service, their routes and the proxies on nodes. */}}
{{- include "pilothouse.validate.apiService" . }}
{{- include "pilothouse.validate.additionalPorts" . }}
{{- include "pilothouse.validate.routes" . }}
{{- if include "pilothouse.nodeProxyAddress" . }}
  {{- include "pilothouse.validate.nodeProxyAddress" . }}
  {{- include "pilothouse.validate.nodeProxyIP" . }}
{{- end }}

{{/* Errors in `apiServer.service`. Argument: context. */}}
{{- define "pilothouse.validate.apiService" }}
  {{- $api := .Values.apiServer }}
  {{- $service := $api.service }}

  {{- /* Kubeconfigs and nodes need an address, and a NodePort Service does not report one. */}}
  {{- $hasFixedAddress := and $service.nodePort $api.externalAddresses }}
  {{- if and (eq $service.type "NodePort") (not $hasFixedAddress) }}
    - A NodePort Service needs a fixed port and an external address. Set apiServer.service.nodePort, and set
      apiServer.externalAddresses to the address of a node or of your load balancer.
  {{- end }}

  {{- include "pilothouse.validate.sourceRanges" (dict "key" "apiServer.service" "service" $service) }}

  {{- /* Kubernetes rejects the remaining combinations too, but only after Helm has applied other objects. */}}
  {{- $isClusterIP := eq $service.type "ClusterIP" }}
  {{- if and $isClusterIP $service.nodePort }}
    - A ClusterIP Service has no node port. Set apiServer.service.type to NodePort or LoadBalancer, or remove
      apiServer.service.nodePort.
  {{- end }}

  {{- if and $isClusterIP $service.externalTrafficPolicy }}
    - A ClusterIP Service has no external traffic policy. Set apiServer.service.type to NodePort or LoadBalancer,
      or remove apiServer.service.externalTrafficPolicy.
  {{- end }}

  {{- $configuresLoadBalancer := or $service.loadBalancerClass $service.loadBalancerSourceRanges }}
  {{- if and $configuresLoadBalancer (not (include "pilothouse.hasApiLoadBalancer" .)) }}
    - A {{ $service.type }} Service has no load balancer. Set apiServer.service.type to LoadBalancer, or remove
      apiServer.service.loadBalancerClass and loadBalancerSourceRanges.
  {{- end }}

  {{- $hasTwoFamilies := eq (len ($service.ipFamilies | default list)) 2 }}
  {{- if and $hasTwoFamilies (eq .Values.ipFamilyPolicy "SingleStack") }}
    - A SingleStack Service has one IP family. Set one entry in apiServer.service.ipFamilies, or remove
      ipFamilyPolicy.
  {{- end }}
{{- end }}

{{/* The error for a load balancer without source ranges (docs/design/settings.md#source-ranges).
     Argument: dict with key and service (its values). */}}
{{- define "pilothouse.validate.sourceRanges" }}
  {{- $lacksRanges := and (eq .service.type "LoadBalancer") (not .service.loadBalancerSourceRanges) }}

  {{- /* The field overrides this annotation, so 0.0.0.0/0 would open what the annotation has closed. */}}
  {{- $annotation := "service.beta.kubernetes.io/load-balancer-source-ranges" }}
  {{- if and $lacksRanges (get (.service.annotations | default dict) $annotation) }}
    - A load balancer needs its source ranges in {{ .key }}.loadBalancerSourceRanges. Move them there from the
      annotation {{ $annotation }}.
  {{- else if $lacksRanges }}
    - A load balancer needs source ranges. Set {{ .key }}.loadBalancerSourceRanges to the networks of your nodes
      and users. To allow everyone, set it to [0.0.0.0/0], and add ::/0 for IPv6.
  {{- end }}
{{- end }}

{{/* Errors in `apiServer.service.additionalPorts`. Argument: context. */}}
{{- define "pilothouse.validate.additionalPorts" }}
  {{- $service := .Values.apiServer.service }}

  {{- range $port := $service.additionalPorts }}
    {{- /* Each port of a Service needs its own name and number. */}}
    {{- $conflictsWithAPI := or (eq $port.name "https") (eq (int $port.port) (int $service.port)) }}
    {{- if $conflictsWithAPI }}
      - The API already uses the name https and the port {{ int $service.port }}. Set another name and port in
        apiServer.service.additionalPorts.
    {{- end }}

    {{- /* Clients of this port would not count, so the API servers would stop while they are in use. */}}
    {{- $target := $port.targetPort | default $port.port | toString }}
    {{- $bypassesSupervisor := has $target (list "6443" "direct") }}
    {{- if and (include "pilothouse.hibernates" $) $bypassesSupervisor }}
      - With hibernation, port 6443 of a Pod neither wakes the API server nor keeps it awake. Set targetPort to
        https for {{ $port.name }} in apiServer.service.additionalPorts.
    {{- end }}
  {{- end }}
{{- end }}

{{/* Errors in the TLSRoute or Ingress. Argument: context. */}}
{{- define "pilothouse.validate.routes" }}
  {{- $api := .Values.apiServer }}
  {{- $isRouted := include "pilothouse.isRouted" . }}

  {{- /* A router reads the host name from the TLS handshake. A client that connects to an IP sends none. */}}
  {{- $routedHosts := include "pilothouse.routedHosts" . | fromYamlArray }}
  {{- if and $isRouted (not $routedHosts) }}
    - A TLSRoute or Ingress selects the control plane by host name. Add a host name to
      apiServer.externalAddresses.
  {{- end }}

  {{- /* Pods are such clients, so they need another way (docs/design/nodes.md#load-balancers). */}}
  {{- $podsReachAPI := or
        $api.endpointAddresses
        (include "pilothouse.nodeProxyAddress" .)
        (include "pilothouse.hasApiLoadBalancer" .) }}
  {{- if and $isRouted (not $podsReachAPI) }}
    - Pods reach the `kubernetes` Service by IP, which a TLSRoute or Ingress cannot route. Set
      addons.apiServerProxy.externalAddress to another host name that leads to the router, or set
      apiServer.endpointAddresses to a node port or TCP listener that leads to the API servers.
  {{- end }}

  {{- /* Helm's own error for an unknown kind does not say which CRDs to install. */}}
  {{- $servesTLSRoute := .Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/TLSRoute" }}
  {{- if and $api.tlsRoute.enabled (not $servesTLSRoute) }}
    - The management cluster does not serve TLSRoute in gateway.networking.k8s.io/v1. Install the Gateway API
      CRDs of version 1.5 or later, or set apiServer.tlsRoute.enabled to false. With `helm template`, pass
      --api-versions=gateway.networking.k8s.io/v1/TLSRoute.
  {{- end }}

  {{- /* A route without a parent gets no traffic. */}}
  {{- if and $api.tlsRoute.enabled (not $api.tlsRoute.parentRefs) }}
    - A TLSRoute needs a Gateway. Set apiServer.tlsRoute.parentRefs to a Gateway that has a TLS listener in
      Passthrough mode.
  {{- end }}
{{- end }}

{{/* Errors in the address that the proxies on nodes connect to. Argument: context. */}}
{{- define "pilothouse.validate.nodeProxyAddress" }}
  {{- $host := include "pilothouse.nodeProxyAddress" . | include "pilothouse.hostOf" }}
  {{- $apiHosts := include "pilothouse.routedHosts" . | fromYamlArray }}
  {{- $konnectivityHost := include "pilothouse.hostOf" .Values.konnectivity.externalAddress | lower }}

  {{- /* The router selects the backend by host name, and the proxies have a backend of their own. */}}
  {{- $isTaken := or (eq $host $konnectivityHost) (has $host $apiHosts) }}
  {{- $hasOwnName := and (include "pilothouse.isHostName" $host) (not $isTaken) }}
  {{- if not (include "pilothouse.isRouted" .) }}
    - Pods need a proxy only behind a router. Enable apiServer.tlsRoute or apiServer.ingress, or remove
      addons.apiServerProxy.externalAddress.
  {{- else if not $hasOwnName }}
    - The proxies on nodes need a host name of their own. Set addons.apiServerProxy.externalAddress to a name
      that leads to the router, and that neither the API nor konnectivity uses.
  {{- end }}
{{- end }}

{{/* The error for an IP at which the proxies on nodes cannot listen. Argument: context. */}}
{{- define "pilothouse.validate.nodeProxyIP" }}
  {{- $serviceSubnets := .Values.network.serviceSubnets | default list }}
  {{- $podSubnets := .Values.network.podSubnets | default list }}
  {{- $ip := include "pilothouse.nodeProxyIP" . }}
  {{- $isIPv6 := contains ":" $ip }}

  {{- /* The IP is the endpoint of the `kubernetes` Service, which has the family of the first subnet. */}}
  {{- $isLoopback := include "pilothouse.isLoopback" $ip }}
  {{- $hasOtherFamily := ne $isIPv6 (first $serviceSubnets | default "" | contains ":") }}

  {{- /* A Service or a Pod could get the same IP. */}}
  {{- $cidr := printf "%s/%d" $ip ($isIPv6 | ternary 128 32) }}
  {{- $isInSubnet := false }}
  {{- range $subnet := concat $serviceSubnets $podSubnets }}
    {{- $isInSubnet = or $isInSubnet (include "pilothouse.cidrContains" (dict "outer" $subnet "inner" $cidr)) }}
  {{- end }}

  {{- if or $isLoopback $hasOtherFamily $isInSubnet }}
    - The proxies on nodes cannot listen at {{ $ip }}. Set addons.apiServerProxy.nodeAddress to an unused unicast
      IP in the family of the first Service subnet. It must be outside the Pod, Service, loopback and
      link-local ranges.
  {{- end }}
{{- end }}
