{{/* Addresses that external clients use to reach the API servers. */}}

{{/* HOST:PORT. Argument: list HOST[:PORT] default-port. */}}
{{- define "pilothouse.withPort" -}}
{{ regexMatch "(^[^:]|\\]):[0-9]+$|^[^:\\[]+:[0-9]+$" (first .) | ternary (first .) (printf "%s:%d" (first .) (int (last .))) }}
{{- end }}

{{/* The external port of the API servers' Service. Argument: context. */}}
{{- define "pilothouse.apiServerPort" -}}
{{- $service := .Values.apiServer.service -}}
{{ eq $service.type "NodePort" | ternary $service.nodePort $service.port | int }}
{{- end }}

{{/* The external addresses, as a YAML list of HOST:PORT. Argument: context. */}}
{{- define "pilothouse.externalAddresses" -}}
{{- $port := include "pilothouse.isRouted" . | empty | ternary (include "pilothouse.apiServerPort" .) 443 -}}
{{- $addresses := list -}}
{{- range .Values.apiServer.externalAddresses -}}
{{- $addresses = append $addresses (include "pilothouse.withPort" (list . $port)) -}}
{{- end -}}
{{ toYaml $addresses }}
{{- end }}

{{/* `apiServer.endpointAddresses`, as a YAML list of HOST:PORT. Argument: context. */}}
{{- define "pilothouse.endpointAddresses" -}}
{{- $addresses := list -}}
{{- range .Values.apiServer.endpointAddresses -}}
{{- $addresses = append $addresses (include "pilothouse.withPort" (list . (include "pilothouse.apiServerPort" $))) -}}
{{- end -}}
{{ toYaml $addresses }}
{{- end }}

{{/* "true" or nothing. Argument: host. */}}
{{- define "pilothouse.isLoopback" -}}
{{- if regexMatch "^127\\.|^[0:]*:0*1$|^(?i:localhost)$" . }}true{{ end -}}
{{- end }}

{{/* The host part of HOST:PORT, without the brackets of an IPv6 address. Argument: address. */}}
{{- define "pilothouse.externalHost" -}}
{{ regexReplaceAll ":[0-9]+$" . "" | trimPrefix "[" | trimSuffix "]" }}
{{- end }}

{{/* The endpoints of the hosted cluster's `kubernetes` Service, as JSON. Argument: context.
     The addresses are `endpointAddresses`, or else the proxy on each node, or else the external
     addresses unless they lead to a router.
     The endpoints are their IPs, or else their host names, or else the chart's own
     Service. All endpoints share one port, so entries whose port differs from the first are
     skipped. Loopback addresses are skipped too: they are only useful for port forwarding. */}}
{{- define "pilothouse.advertisedEndpoints" -}}
{{- $ports := dict -}}
{{- $hosts := dict "addresses" list "names" list -}}
{{- $addresses := include "pilothouse.endpointAddresses" . | fromYamlArray -}}
{{- if and (not $addresses) (include "pilothouse.nodeProxyAddress" .) -}}
{{- $addresses = list (printf "[%s]:6443" (include "pilothouse.nodeProxyIP" .)) -}}
{{- else if not (or $addresses (include "pilothouse.isRouted" .)) -}}
{{- $addresses = include "pilothouse.externalAddresses" . | fromYamlArray -}}
{{- end -}}
{{- range $addresses -}}
{{- $host := include "pilothouse.externalHost" . -}}
{{- $port := regexFind "[0-9]+$" . -}}
{{- $key := regexMatch "^[0-9.]+$|:" $host | ternary "addresses" "names" -}}
{{- if and (not (include "pilothouse.isLoopback" $host)) (eq $port (get $ports $key | default $port)) -}}
{{- $_ := set $ports $key $port -}}
{{- $_ := set $hosts $key (append (get $hosts $key) $host) -}}
{{- end -}}
{{- end -}}
{{- $key := get $hosts "addresses" | empty | ternary "names" "addresses" -}}
{{- with get $hosts $key -}}
{{ dict $key . "port" (get $ports $key | atoi) | toJson }}
{{- else -}}
{{ dict "service" (include "pilothouse.name" (list . "kube-apiserver")) "port" .Values.apiServer.service.port | toJson }}
{{- end }}
{{- end }}

{{/* Describes why an external address is invalid, or returns nothing. The schema checks the syntax
     of host names. The last case covers IPs that Kubernetes rejects as endpoints.
     Argument: HOST or HOST:PORT. */}}
{{- define "pilothouse.externalAddressError" -}}
{{- $host := include "pilothouse.externalHost" . -}}
{{- $port := regexFind ":[0-9]+$" . | trimPrefix ":" -}}
{{- $ipv6 := contains ":" $host -}}
{{- if and $port (or (lt (atoi $port) 1) (gt (atoi $port) 65535)) -}}
has a port that is not between 1 and 65535
{{- else if and $ipv6 (include "pilothouse.subnetError" (printf "%s/128" $host)) -}}
is not an IPv6 address such as [2001:db8::1]
{{- else if and (regexMatch "^[0-9.]+$" $host) (include "pilothouse.subnetError" (printf "%s/32" $host)) -}}
is not an IPv4 address such as 192.0.2.1
{{- else if or (regexMatch "^0\\.0\\.0\\.0$|^169\\.254\\.|^(22[4-9]|23[0-9])\\." $host) (and $ipv6 (regexMatch "^[0:]+$|^(?i:fe[89ab][0-9a-f]|ff[0-9a-f]{2}):" $host)) -}}
is an unspecified, link-local or multicast address. Use an address that external clients can reach
{{- end -}}
{{- end }}
