{{/* Addresses that external clients use to reach the API servers. */}}

{{/* The external addresses, as a YAML list of HOST:PORT. The port defaults to the node port for a
     NodePort Service, and to 6443 otherwise. Argument: context. */}}
{{- define "pilothouse.externalAddresses" -}}
{{- $port := eq .Values.apiServer.service.type "NodePort" | ternary (int .Values.apiServer.service.nodePort) 6443 -}}
{{- $addresses := list -}}
{{- range .Values.apiServer.externalAddresses -}}
{{- $addresses = append $addresses (regexMatch "(^[^:]|\\]):[0-9]+$|^[^:\\[]+:[0-9]+$" . | ternary . (printf "%s:%d" . $port)) -}}
{{- end -}}
{{ toYaml $addresses }}
{{- end }}

{{/* The host part of HOST:PORT, without the brackets of an IPv6 address. Argument: address. */}}
{{- define "pilothouse.externalHost" -}}
{{ regexReplaceAll ":[0-9]+$" . "" | trimPrefix "[" | trimSuffix "]" }}
{{- end }}

{{/* Flags that set the endpoints of the hosted cluster's `kubernetes` Service. Argument: context.
     The endpoints are the external IPs, or else the external host names, or else the chart's own
     Service. All endpoints share one port, so entries whose port differs from the first are
     skipped. Loopback addresses are skipped too: they are only useful for port forwarding. */}}
{{- define "pilothouse.endpointArguments" -}}
{{- $ports := dict -}}
{{- $hosts := dict "--endpoint-address" list "--endpoint-name" list -}}
{{- range include "pilothouse.externalAddresses" . | fromYamlArray -}}
{{- $host := include "pilothouse.externalHost" . -}}
{{- $port := regexFind "[0-9]+$" . -}}
{{- $flag := regexMatch "^[0-9.]+$|:" $host | ternary "--endpoint-address" "--endpoint-name" -}}
{{- if and (not (regexMatch "^127\\.|^[0:]*:0*1$|^(?i:localhost)$" $host)) (eq $port (get $ports $flag | default $port)) -}}
{{- $_ := set $ports $flag $port -}}
{{- $_ := set $hosts $flag (append (get $hosts $flag) $host) -}}
{{- end -}}
{{- end -}}
{{- $flag := get $hosts "--endpoint-address" | empty | ternary "--endpoint-name" "--endpoint-address" -}}
{{- with get $hosts $flag -}}
{{ include "pilothouse.repeated" (list $flag .) }}
- --endpoint-port={{ get $ports $flag }}
{{- else -}}
- --endpoint-service={{ include "pilothouse.name" (list . "kube-apiserver") }}
- --endpoint-port=6443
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
