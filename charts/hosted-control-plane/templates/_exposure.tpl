{{/* How the API servers and the konnectivity servers are exposed. The argument is the context unless
     noted. A template that answers a question returns "true" or nothing. */}}

{{/* The URL of the API servers inside the management cluster. */}}
{{- define "pilothouse.apiServerURL" -}}
https://{{ include "pilothouse.host" (list . "kube-apiserver") }}:{{ .Values.apiServer.service.port }}
{{- end }}

{{/* Metadata with the user's labels and annotations. Argument: list context component-name values. */}}
{{- define "pilothouse.exposedMetadata" -}}
{{- $named := list (index . 0) (index . 1) -}}
{{- $values := index . 2 -}}
name: {{ include "pilothouse.name" $named }}
namespace: {{ (index . 0).Release.Namespace | quote }}
labels:
  {{- merge (include "pilothouse.labels" $named | fromYaml) ($values.labels | default dict) | toYaml | nindent 2 }}
{{- with $values.annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The spec of a Service for external clients, without ports. Argument: list context
     component-name service-values. */}}
{{- define "pilothouse.exposedServiceSpec" -}}
{{- $root := index . 0 -}}
{{- $fields := include "pilothouse.serviceFamily" $root | fromYaml -}}
{{- range $key, $value := pick (index . 2) "type" "ipFamilies" "loadBalancerClass" "loadBalancerSourceRanges" "externalTrafficPolicy" -}}
{{- if $value -}}
{{- $_ := set $fields $key $value -}}
{{- end -}}
{{- end -}}
{{- if and (eq (len ($fields.ipFamilies | default list)) 2) (not $fields.ipFamilyPolicy) -}}
{{- $_ := set $fields "ipFamilyPolicy" "RequireDualStack" -}}
{{- end -}}
{{ toYaml $fields }}
selector:
  {{- if include "pilothouse.sharesLoadBalancer" $root }}
  {{- /* Each port leads only to the Pods that have its named target port. */}}
  {{- omit (include "pilothouse.selector" (list $root (index . 1)) | fromYaml) "app.kubernetes.io/component" | toYaml | nindent 2 }}
  pilothouse.io/exposed: "true"
  {{- else }}
  {{- include "pilothouse.selector" (list $root (index . 1)) | nindent 2 }}
  {{- end }}
{{- end }}

{{/* Whether external clients connect through a router that selects the backend by host name. */}}
{{- define "pilothouse.isRouted" -}}
{{- if or .Values.apiServer.tlsRoute.enabled .Values.apiServer.ingress.enabled }}true{{ end -}}
{{- end }}

{{/* The host names among the external addresses, as a YAML list. */}}
{{- define "pilothouse.routedHosts" -}}
{{- $hosts := list -}}
{{- range .Values.apiServer.externalAddresses -}}
{{- $host := include "pilothouse.externalHost" . | lower -}}
{{- if not (regexMatch "^[0-9.]+$|:" $host) -}}
{{- $hosts = append $hosts $host -}}
{{- end -}}
{{- end -}}
{{ uniq $hosts | toYaml }}
{{- end }}

{{/* The router's port. */}}
{{- define "pilothouse.routerPort" -}}
{{ include "pilothouse.externalAddresses" . | fromYamlArray | first | default "443" | regexFind "[0-9]+$" }}
{{- end }}

{{/* Each HOST:PORT at which the router leads to a certificate of the cluster CA, as JSON. */}}
{{- define "pilothouse.routedAddresses" -}}
{{- $addresses := list (include "pilothouse.nodeProxyAddress" .) -}}
{{- if include "pilothouse.konnectivityIsRouted" . -}}
{{- $addresses = append $addresses (include "pilothouse.konnectivityAddress" .) -}}
{{- end -}}
{{- if not (include "pilothouse.flagValue" (list .Values.apiServer.extraArgs "tls-sni-cert-key")) -}}
{{- range include "pilothouse.externalAddresses" . | fromYamlArray -}}
{{- if not (include "pilothouse.externalHost" . | regexMatch "^[0-9.]+$|:") -}}
{{- $addresses = append $addresses . -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{ compact $addresses | toJson }}
{{- end }}

{{/* Whether the API's load balancer also has the port for agents. With the traffic policy Local, a
     node with either kind of Pod would pass the health check of both ports. A numeric target port
     would lead to both kinds of Pods. */}}
{{- define "pilothouse.sharesLoadBalancer" -}}
{{- $api := .Values.apiServer.service -}}
{{- $own := .Values.konnectivity.service -}}
{{- $separate := or (include "pilothouse.isRouted" .) (eq (toString $api.externalTrafficPolicy) "Local")
      (eq (int $api.port) (int $own.port)) (omit $own "port" "nodePort" | values | compact) -}}
{{- range $api.additionalPorts -}}
{{- $separate = or $separate (not (kindIs "string" .targetPort)) (eq .name "agent") (eq (int .port) (int $own.port))
      (has .targetPort (list "health" "metrics" "tunnel")) -}}
{{- end -}}
{{- if and .Values.konnectivity.enabled (eq $api.type "LoadBalancer") (not $separate) }}true{{ end -}}
{{- end }}

{{/* The Service port for agents, as a YAML list. */}}
{{- define "pilothouse.agentPort" -}}
{{- $service := include "pilothouse.konnectivityService" . | fromYaml -}}
- name: agent
  port: {{ $service.port }}
  targetPort: agent
  {{- with $service.nodePort }}
  nodePort: {{ . }}
  {{- end }}
{{- end }}

{{/* Whether agents connect through the router. */}}
{{- define "pilothouse.konnectivityIsRouted" -}}
{{- $values := .Values.konnectivity -}}
{{- if and $values.enabled (include "pilothouse.isRouted" .) (has $values.service.type (list "" "ClusterIP")) }}true{{ end -}}
{{- end }}

{{/* `konnectivity.service` with the defaults that come from the API servers' Service, as YAML. */}}
{{- define "pilothouse.konnectivityService" -}}
{{- $api := .Values.apiServer.service -}}
{{- $service := deepCopy .Values.konnectivity.service -}}
{{- $type := $service.type | default (include "pilothouse.isRouted" . | empty | ternary $api.type "ClusterIP") -}}
{{- $defaults := dict "type" $type "ipFamilies" $api.ipFamilies -}}
{{- if eq $type "LoadBalancer" -}}
{{- $defaults = merge $defaults (pick $api "loadBalancerClass" "loadBalancerSourceRanges") -}}
{{- else if and (eq $type "NodePort") $api.nodePort -}}
{{- $_ := set $defaults "nodePort" (add1 $api.nodePort) -}}
{{- end -}}
{{- range $key, $default := $defaults -}}
{{- $_ := set $service $key (get $service $key | default $default) -}}
{{- end -}}
{{ toYaml $service }}
{{- end }}

{{/* The HOST:PORT that agents connect to, or nothing if it is read from the Service at run time. */}}
{{- define "pilothouse.konnectivityAddress" -}}
{{- $api := .Values.apiServer -}}
{{- $service := include "pilothouse.konnectivityService" . | fromYaml -}}
{{- $address := .Values.konnectivity.externalAddress -}}
{{- $port := $service.port -}}
{{- if include "pilothouse.konnectivityIsRouted" . -}}
{{- $port = include "pilothouse.routerPort" . -}}
{{- else if eq $service.type "NodePort" -}}
{{- $port = $service.nodePort -}}
{{- $address = $address | default ($api.endpointAddresses | default $api.externalAddresses | default (list "") | first) -}}
{{- if not .Values.konnectivity.externalAddress -}}
{{- $address = regexReplaceAll ":[0-9]+$" $address "" -}}
{{- end -}}
{{- end -}}
{{- with $address -}}
{{ include "pilothouse.withPort" (list . $port) }}
{{- end -}}
{{- end }}

{{/* The setting `advertise.konnectivity`, as one line of YAML. */}}
{{- define "pilothouse.advertisedKonnectivity" -}}
{{- with include "pilothouse.konnectivityAddress" . -}}
{address: {{ quote . }}}
{{- else -}}
{service: {{ include "pilothouse.name" (list . (include "pilothouse.sharesLoadBalancer" . | empty | ternary "konnectivity" "kube-apiserver")) }}}
{{- end -}}
{{- end }}

{{/* Validation errors, as a YAML list. */}}
{{- define "pilothouse.exposureErrors" -}}
{{- $errors := list -}}
{{- $api := .Values.apiServer -}}
{{- $konnectivity := .Values.konnectivity -}}
{{- $hosts := include "pilothouse.routedHosts" . | fromYamlArray -}}

{{- range $key, $addresses := dict "apiServer.endpointAddresses" $api.endpointAddresses "konnectivity.externalAddress" (compact (list $konnectivity.externalAddress))
      "addons.apiServerProxy.externalAddress" (compact (list (include "pilothouse.nodeProxyAddress" .))) -}}
{{- range $address := $addresses -}}
{{- with include "pilothouse.externalAddressError" $address -}}
{{- $errors = append $errors (printf "%s: %s %s." $key $address .) -}}
{{- else -}}
{{- if include "pilothouse.isLoopback" (include "pilothouse.externalHost" $address) -}}
{{- $errors = append $errors (printf "%s: %s is a loopback address. Use an address that the nodes can reach." $key $address) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $endpoints := list -}}
{{- range include "pilothouse.endpointAddresses" . | fromYamlArray -}}
{{- $endpoints = append $endpoints (list (regexFind "[0-9]+$" .) (include "pilothouse.externalHost" . | regexMatch "^[0-9.]+$|:")) -}}
{{- end -}}
{{- if gt (len (uniq $endpoints)) 1 -}}
{{- $errors = append $errors "apiServer.endpointAddresses has different ports, or both IPs and host names. Set only IPs or only host names, all with one port." -}}
{{- end -}}

{{- range $api.service.additionalPorts -}}
{{- if or (eq .name "https") (eq (int .port) (int $api.service.port)) -}}
{{- $errors = append $errors (printf "The API already uses the name https and the port %d. Set another name and port in apiServer.service.additionalPorts." (int $api.service.port)) -}}
{{- end -}}
{{- end -}}
{{- if and (eq (len ($api.service.ipFamilies | default list)) 2) (eq .Values.ipFamilyPolicy "SingleStack") -}}
{{- $errors = append $errors "A SingleStack Service has one IP family. Set one entry in apiServer.service.ipFamilies, or remove ipFamilyPolicy." -}}
{{- end -}}

{{- if include "pilothouse.isRouted" . -}}
{{- if not $hosts -}}
{{- $errors = append $errors "A TLSRoute or Ingress selects the control plane by host name. Add a host name to apiServer.externalAddresses." -}}
{{- end -}}
{{- if and (not $api.endpointAddresses) (not (include "pilothouse.nodeProxyAddress" .)) (ne $api.service.type "LoadBalancer") -}}
{{- $errors = append $errors "Pods reach the `kubernetes` Service by IP, which a TLSRoute or Ingress cannot route. Set addons.apiServerProxy.externalAddress to another host name that leads to the router, or set apiServer.endpointAddresses to a node port or TCP listener that leads to the API servers." -}}
{{- end -}}
{{- end -}}
{{- if $api.tlsRoute.enabled -}}
{{- if not (.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/TLSRoute") -}}
{{- $errors = append $errors "The management cluster does not serve TLSRoute in gateway.networking.k8s.io/v1. Install the Gateway API CRDs of version 1.5 or later, or set apiServer.tlsRoute.enabled to false. With `helm template`, pass --api-versions=gateway.networking.k8s.io/v1/TLSRoute." -}}
{{- end -}}
{{- if not $api.tlsRoute.parentRefs -}}
{{- $errors = append $errors "A TLSRoute needs a Gateway. Set apiServer.tlsRoute.parentRefs to a Gateway that has a TLS listener in Passthrough mode." -}}
{{- end -}}
{{- end -}}

{{- if $konnectivity.enabled -}}
{{- $service := include "pilothouse.konnectivityService" . | fromYaml -}}
{{- $host := include "pilothouse.externalHost" $konnectivity.externalAddress | lower -}}
{{- if and (include "pilothouse.konnectivityIsRouted" .) (or (regexMatch "^[0-9.]*$|:" $host) (has $host $hosts)) -}}
{{- $errors = append $errors "Behind a TLSRoute or Ingress, konnectivity needs a host name of its own. Set konnectivity.externalAddress to a second name that leads to the router, or set konnectivity.service.type to NodePort or LoadBalancer." -}}
{{- end -}}
{{- if and (eq $konnectivity.service.type "NodePort") (not (and $service.nodePort (include "pilothouse.konnectivityAddress" .))) -}}
{{- $errors = append $errors "A NodePort Service for konnectivity needs a fixed port and an external address. Set konnectivity.service.nodePort and konnectivity.externalAddress." -}}
{{- end -}}
{{- if and (eq $service.type "ClusterIP") $service.nodePort -}}
{{- $errors = append $errors "A ClusterIP Service has no node port. Set konnectivity.service.type to NodePort or LoadBalancer, or remove konnectivity.service.nodePort." -}}
{{- end -}}
{{- if and (ne $service.type "LoadBalancer") (or $service.loadBalancerClass $service.loadBalancerSourceRanges) -}}
{{- $errors = append $errors (printf "A %s Service has no load balancer. Set konnectivity.service.type to LoadBalancer, or remove konnectivity.service.loadBalancerClass and loadBalancerSourceRanges." $service.type) -}}
{{- end -}}
{{- /* Annotations cannot be copied, because they may claim an IP or a DNS name. Without them, the
       second load balancer of a private control plane would be public. */ -}}
{{- if and (eq $service.type "LoadBalancer") $api.service.annotations (not $konnectivity.service.type) (not $service.annotations) (not (include "pilothouse.sharesLoadBalancer" .)) -}}
{{- $errors = append $errors "Konnectivity gets a load balancer of its own, without apiServer.service.annotations. Set konnectivity.service.annotations, or set konnectivity.service.type to LoadBalancer if it needs none." -}}
{{- end -}}
{{- $direct := $api.directEgress | default list -}}
{{- range $api.extraArgs -}}
{{- $flag := regexFind "^--[a-z-]+" (replace "_" "-" .) -}}
{{- if and (not $direct) (regexMatch "^--(audit-webhook|authentication-token-webhook|authorization-webhook|tracing)-config-file$" $flag) -}}
{{- $errors = append $errors (printf "With %s, the API servers would connect through the hosted cluster's nodes. Add the HOST:PORT from that file to apiServer.directEgress." $flag) -}}
{{- else if eq $flag "--egress-selector-config-file" -}}
{{- $errors = append $errors "The chart generates the egress selector configuration for konnectivity. Remove --egress-selector-config-file from apiServer.extraArgs, or set konnectivity.enabled to false." -}}
{{- end -}}
{{- end -}}
{{- range $api.jwtAuthenticators -}}
{{- if and (regexMatch "^https://kubernetes\\.default\\.svc(:443)?(/|$)" (.issuer.discoveryURL | default .issuer.url | default "")) (not (has "kubernetes.default.svc:443" $direct)) -}}
{{- $errors = append $errors "The API servers cannot reach kubernetes.default.svc, the issuer of a JWT authenticator. Add kubernetes.default.svc:443 to apiServer.directEgress." -}}
{{- end -}}
{{- end -}}
{{- else if $api.directEgress -}}
{{- $errors = append $errors "Without konnectivity, all connections are direct. Remove apiServer.directEgress, or set konnectivity.enabled to true." -}}
{{- end -}}
{{ toYaml $errors }}
{{- end }}
