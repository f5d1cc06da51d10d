{{/* Errors in host names, IP addresses and ports. Argument: context. */}}
{{- define "pilothouse.validate.addresses" }}
  {{- $api := .Values.apiServer }}
  {{- range $address := $api.externalAddresses }}
    {{- with $problem := include "pilothouse.addressProblem" $address }}
      - apiServer.externalAddresses: {{ $address }} {{ $problem }}.
    {{- end }}
  {{- end }}
  {{- range $name := $api.certSANs }}
    {{- if and (contains ":" $name) (include "pilothouse.cidrProblem" (printf "%s/128" $name)) }}
      - apiServer.certSANs: {{ $name }} is not an IPv6 address such as 2001:db8::1.
    {{- end }}
  {{- end }}

  {{- $usedByNodes := dict
        "apiServer.endpointAddresses" $api.endpointAddresses
        "konnectivity.externalAddress" (list .Values.konnectivity.externalAddress | compact)
        "addons.apiServerProxy.externalAddress" (list (include "pilothouse.nodeProxyAddress" .) | compact) }}
  {{- range $key, $addresses := $usedByNodes }}
    {{- range $address := $addresses }}
      {{- $problem := include "pilothouse.addressProblem" $address }}
      {{- if $problem }}
        - {{ $key }}: {{ $address }} {{ $problem }}.
      {{- else if include "pilothouse.hostOf" $address | include "pilothouse.isLoopback" }}
        - {{ $key }}: {{ $address }} is a loopback address. Use an address that the nodes can reach.
      {{- end }}
    {{- end }}
  {{- end }}

  {{- $kindsOfEndpoints := list }}
  {{- range $address := include "pilothouse.endpointAddresses" . | fromYamlArray }}
    {{- $port := regexFind "[0-9]+$" $address }}
    {{- $isIP := include "pilothouse.hostOf" $address | include "pilothouse.isIP" }}
    {{- $kindsOfEndpoints = append $kindsOfEndpoints (list $port $isIP) | uniq }}
  {{- end }}
  {{- if gt (len $kindsOfEndpoints) 1 }}
    - apiServer.endpointAddresses has different ports, or both IPs and host names. Set only IPs or only host
      names, all with one port.
  {{- end }}

  {{- range $address := $api.directEgress }}
    {{- if not (include "pilothouse.isHostPort" (dict "address" $address "namePattern" "[-A-Za-z0-9_.]+")) }}
      - apiServer.directEgress: {{ quote $address }} is not HOST:PORT. Write only the host and the port of the URL,
        such as audit.example.com:443.
    {{- end }}
  {{- end }}

  {{- with $address := .Values.nodes.joinAddress }}
    {{- $label := "[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?" }}
    {{- $dnsName := printf `%s(\.%s)*` $label $label }}
    {{- if not (include "pilothouse.isHostPort" (dict "address" $address "namePattern" $dnsName)) }}
      - nodes.joinAddress: {{ quote $address }} is not HOST:PORT. Write it like api.example.com:6443 or
        [2001:db8::9]:6443.
    {{- end }}
  {{- end }}

  {{- range $cidr := .Values.nodes.servingCertificates.allowedCIDRs }}
    {{- $problem := include "pilothouse.cidrProblem" $cidr }}
    {{- /* cluster-bootstrap ignores host bits. */}}
    {{- $isInvalid := and $problem (not (contains "host bits" $problem)) }}
    {{- if or $isInvalid (not (regexMatch "^[^/]+/[0-9]+$" $cidr)) }}
      - nodes.servingCertificates.allowedCIDRs: {{ quote $cidr }} is not a CIDR. Write it like 192.0.2.0/24 or
        2001:db8::/64.
    {{- end }}
  {{- end }}
{{- end }}

{{/* Why an external address is invalid, as the rest of a sentence, or nothing. The schema checks the
     syntax of host names. Argument: HOST or HOST:PORT. */}}
{{- define "pilothouse.addressProblem" }}
  {{- $host := include "pilothouse.hostOf" . }}
  {{- $port := regexFind ":[0-9]+$" . | trimPrefix ":" }}
  {{- $isIPv4 := regexMatch "^[0-9.]+$" $host }}
  {{- $isIPv6 := contains ":" $host }}
  {{- /* Kubernetes rejects these IPs as endpoints. */}}
  {{- $isSpecial := or
        (regexMatch `^0\.0\.0\.0$|^169\.254\.|^(22[4-9]|23[0-9])\.` $host)
        (and $isIPv6 (regexMatch "^[0:]+$|^(?i:fe[89ab][0-9a-f]|ff[0-9a-f]{2}):" $host)) }}
  {{- if and $port (or (lt (atoi $port) 1) (gt (atoi $port) 65535)) -}}
    has a port that is not between 1 and 65535
  {{- else if and $isIPv6 (include "pilothouse.cidrProblem" (printf "%s/128" $host)) -}}
    is not an IPv6 address such as [2001:db8::1]
  {{- else if and $isIPv4 (include "pilothouse.cidrProblem" (printf "%s/32" $host)) -}}
    is not an IPv4 address such as 192.0.2.1
  {{- else if $isSpecial -}}
    is an unspecified, link-local or multicast address. Use an address that external clients can reach
  {{- end }}
{{- end }}

{{/* "true" if an address is NAME:PORT or [IPv6]:PORT, or nothing. Argument: dict with address and namePattern. */}}
{{- define "pilothouse.isHostPort" }}
  {{- $pattern := printf `^(\[[0-9a-fA-F:]+\]|%s):[1-9][0-9]{0,4}$` .namePattern }}
  {{- $host := include "pilothouse.hostOf" .address }}
  {{- $port := regexFind "[0-9]+$" .address | atoi }}
  {{- $isInvalidIPv6 := and (hasPrefix "[" .address) (include "pilothouse.cidrProblem" (printf "%s/128" $host)) }}
  {{- if and (regexMatch $pattern .address) (le $port 65535) (not $isInvalidIPv6) }}true{{ end }}
{{- end }}
