{{/* The proxies through which Pods reach an API behind a shared router (ADR 60). Argument: context. */}}

{{/* The HOST:PORT that the proxies connect to, or nothing if they are off. */}}
{{- define "pilothouse.nodeProxyAddress" -}}
{{- with (.Values.addons.apiServerProxy).externalAddress -}}
{{ include "pilothouse.withPort" (list (lower .) (include "pilothouse.routerPort" $)) }}
{{- end -}}
{{- end }}

{{/* The IP at which they listen. Endpoints cannot be loopback or link-local addresses. */}}
{{- define "pilothouse.nodeProxyIP" -}}
{{- $ipv6 := .Values.network.serviceSubnets | default (list "") | first | contains ":" -}}
{{ .Values.addons.apiServerProxy.nodeAddress | default ($ipv6 | ternary "fd70:696c:6f74::1" "240.0.0.1") }}
{{- end }}

{{/* Validation errors, as a YAML list. */}}
{{- define "pilothouse.nodeProxyErrors" -}}
{{- $errors := list -}}
{{- with include "pilothouse.nodeProxyAddress" . -}}
{{- $host := include "pilothouse.externalHost" . -}}
{{- $tunnel := include "pilothouse.externalHost" $.Values.konnectivity.externalAddress | lower -}}
{{- if not (include "pilothouse.isRouted" $) -}}
{{- $errors = append $errors "Pods need a proxy only behind a router. Enable apiServer.tlsRoute or apiServer.ingress, or remove addons.apiServerProxy.externalAddress." -}}
{{- else if or (regexMatch "^[0-9.]*$|:" $host) (eq $host $tunnel) (has $host (include "pilothouse.routedHosts" $ | fromYamlArray)) -}}
{{- $errors = append $errors "The proxies on nodes need a host name of their own. Set addons.apiServerProxy.externalAddress to a name that leads to the router, and that neither the API nor konnectivity uses." -}}
{{- end -}}
{{- $ip := include "pilothouse.nodeProxyIP" $ -}}
{{- $ipv6 := contains ":" $ip -}}
{{- $cidr := printf "%s/%d" $ip ($ipv6 | ternary 128 32) -}}
{{- $services := $.Values.network.serviceSubnets | default list -}}
{{- $unusable := or (include "pilothouse.subnetError" $cidr) (include "pilothouse.isLoopback" $ip)
      (include "pilothouse.externalAddressError" ($ipv6 | ternary (printf "[%s]" $ip) $ip))
      (ne $ipv6 (first $services | default "" | contains ":")) -}}
{{- range concat $services ($.Values.network.podSubnets | default list) -}}
{{- $unusable = or $unusable (and (not (include "pilothouse.subnetError" .)) (include "pilothouse.overlap" (list . $cidr))) -}}
{{- end -}}
{{- if $unusable -}}
{{- $errors = append $errors (printf "The proxies on nodes cannot listen at %s. Set addons.apiServerProxy.nodeAddress to an unused unicast IP in the family of the first Service subnet. It must be outside the Pod, Service, loopback and link-local ranges." $ip) -}}
{{- end -}}
{{- end -}}
{{ toYaml $errors }}
{{- end }}
