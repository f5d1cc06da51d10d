{{/* Errors in the Service and Pod subnets. The limits are those of kube-apiserver and
     kube-controller-manager. */}}
{{- $services := .Values.network.serviceSubnets }}
{{- $pods := .Values.network.podSubnets | default list }}
{{- $subnetsByKey := dict "network.serviceSubnets" $services "network.podSubnets" $pods }}
{{- /* 127.0.0.0/8, 224.0.0.0/4, ::1 and ff00::/8. */}}
{{- $loopbackOrMulticast := "^(01111111.{24}|1110.{28}|0{127}1|1{8}.{120})$" }}
{{- range $key, $subnets := $subnetsByKey }}
  {{- range $subnet := $subnets }}
    {{- $bits := include "pilothouse.addressBits" $subnet }}
    {{- $prefix := regexFind "[0-9]+$" $subnet | atoi }}
    {{- if substr $prefix (len $bits) $bits | contains "1" }}
      - {{ $key }}: {{ $subnet }} has host bits set. Use the first address of the range.
    {{- else if regexMatch $loopbackOrMulticast $bits }}
      - {{ $key }}: {{ $subnet }} is a loopback or multicast range. Use a private range.
    {{- end }}
  {{- end }}
{{- end }}

{{- range $service := $services }}
  {{- $prefix := regexFind "[0-9]+$" $service | atoi }}
  {{- $isIPv6 := contains ":" $service }}
  {{- if lt $prefix ($isIPv6 | ternary 64 2) }}
    - The Service subnet {{ $service }} is too large for kube-apiserver. Set network.serviceSubnets to a /2 or
      smaller range (IPv6: /64).
  {{- end }}
  {{- if and (eq $service (first $services)) (gt $prefix ($isIPv6 | ternary 125 29)) }}
    - The Service subnet {{ $service }} is too small: kube-apiserver needs at least 8 addresses. Set the first
      entry of network.serviceSubnets to a /29 or larger range (IPv6: /125).
  {{- end }}
  {{- /* A Service subnet may lie inside the Pod subnet, because no node gets a Pod CIDR from that part. */}}
  {{- range $pod := $pods }}
    {{- if include "pilothouse.cidrContains" (dict "outer" $service "inner" $pod) }}
      - The Service subnet {{ $service }} contains the Pod subnet {{ $pod }}, so no node would get a Pod CIDR.
        Set network.serviceSubnets and network.podSubnets to separate ranges.
    {{- end }}
  {{- end }}
{{- end }}

{{- $args := .Values.controllerManager.extraArgs }}
{{- range $pod := $pods }}
  {{- $prefix := regexFind "[0-9]+$" $pod | atoi }}
  {{- $isIPv6 := contains ":" $pod }}
  {{- $flag := $isIPv6 | ternary "node-cidr-mask-size-ipv6" "node-cidr-mask-size-ipv4" }}
  {{- $nodePrefix := coalesce
        (include "pilothouse.flagValue" (dict "args" $args "flag" $flag) | atoi)
        (include "pilothouse.flagValue" (dict "args" $args "flag" "node-cidr-mask-size") | atoi)
        ($isIPv6 | ternary 64 24) }}
  {{- /* kube-controller-manager allows at most 2^16 IPv6 node CIDRs. */}}
  {{- $shortest := $isIPv6 | ternary (max 0 (sub $nodePrefix 16)) 0 | int }}
  {{- if or (gt $prefix $nodePrefix) (lt $prefix $shortest) }}
    - The Pod subnet {{ $pod }} cannot be split into /{{ $nodePrefix }} node CIDRs. Set network.podSubnets to a
      range between /{{ $shortest }} and /{{ $nodePrefix }}, or add --{{ $flag }} to controllerManager.extraArgs.
  {{- end }}
{{- end }}

{{- range $key, $subnets := $subnetsByKey }}
  {{- if and (eq (len $subnets) 2) (eq (first $subnets | contains ":") (last $subnets | contains ":")) }}
    - {{ $key }} has two ranges of the same IP family. Set one range, or one IPv4 and one IPv6 range.
  {{- end }}
{{- end }}
{{- if and (eq (len $pods) 1) (ne (first $services | contains ":") (first $pods | contains ":")) }}
  - Pods could not reach the `kubernetes` Service, which has the IP family of the first Service subnet. Add a
    range of that family to network.podSubnets.
{{- end }}
