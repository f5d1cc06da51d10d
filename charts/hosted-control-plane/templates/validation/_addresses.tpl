{{/* Errors in the addresses that nodes and Pods use. */}}
{{- $api := .Values.apiServer }}
{{- $usedByNodes := dict
      "apiServer.endpointAddresses" $api.endpointAddresses
      "konnectivity.externalAddress" (list .Values.konnectivity.externalAddress | compact)
      "addons.apiServerProxy.externalAddress" (list (include "pilothouse.nodeProxyAddress" .) | compact) }}
{{- range $key, $addresses := $usedByNodes }}
  {{- range $address := $addresses }}
    {{- if include "pilothouse.hostOf" $address | include "pilothouse.isLoopback" }}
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
