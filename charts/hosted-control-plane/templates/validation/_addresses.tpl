{{/* Errors in the addresses that nodes and Pods use. */}}

{{- /* On a node, a loopback address leads to the node itself. */}}
{{- $usedByNodes := dict
      "apiServer.endpointAddresses" .Values.apiServer.endpointAddresses
      "konnectivity.externalAddress" (list .Values.konnectivity.externalAddress | compact)
      "addons.apiServerProxy.externalAddress" (list (include "pilothouse.nodeProxyAddress" .) | compact) }}
{{- range $key, $addresses := $usedByNodes }}
  {{- range $address := $addresses }}
    {{- if include "pilothouse.hostOf" $address | include "pilothouse.isLoopback" }}
      - {{ $key }}: {{ $address }} is a loopback address. Use an address that the nodes can reach.
    {{- end }}
  {{- end }}
{{- end }}

{{- /* cluster-bootstrap gets the endpoints as one port, with either IPs or host names. */}}
{{- $kindsOfEndpoints := list }}
{{- range $address := include "pilothouse.endpointAddresses" . | fromYamlArray }}
  {{- $port := regexFind "[0-9]+$" $address }}
  {{- $isIP := include "pilothouse.hostOf" $address | include "pilothouse.isIP" }}
  {{- $kindsOfEndpoints = append $kindsOfEndpoints (list $port $isIP) | uniq }}
{{- end }}
{{- $mixesEndpoints := gt (len $kindsOfEndpoints) 1 }}
{{- if $mixesEndpoints }}
  - apiServer.endpointAddresses has different ports, or both IPs and host names. Set only IPs or only host
    names, all with one port.
{{- end }}
