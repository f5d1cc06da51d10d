{{/* Errors in the Service and Pod subnets. The limits are those of kube-apiserver and
     kube-controller-manager. */}}
{{- $services := .Values.network.serviceSubnets }}
{{- $pods := .Values.network.podSubnets | default list }}
{{- $subnetsByKey := dict "network.serviceSubnets" $services "network.podSubnets" $pods }}

{{- range $key, $subnets := $subnetsByKey }}
  {{- range $subnet := $subnets }}
    {{- include "pilothouse.validate.subnetAddress" (dict "key" $key "subnet" $subnet) }}
  {{- end }}
{{- end }}

{{- range $subnet := $services }}
  {{- $isFirst := eq $subnet (first $services) }}
  {{- include "pilothouse.validate.serviceSubnet" (dict "subnet" $subnet "isFirst" $isFirst "podSubnets" $pods) }}
{{- end }}

{{- range $subnet := $pods }}
  {{- include "pilothouse.validate.podSubnet" (dict "subnet" $subnet "args" $.Values.controllerManager.extraArgs) }}
{{- end }}

{{- /* Kubernetes takes a second range only for dual-stack. */}}
{{- range $key, $subnets := $subnetsByKey }}
  {{- $repeatsFamily := and (eq (len $subnets) 2) (eq (first $subnets | contains ":") (last $subnets | contains ":")) }}
  {{- if $repeatsFamily }}
    - {{ $key }} has two ranges of the same IP family. Set one range, or one IPv4 and one IPv6 range.
  {{- end }}
{{- end }}

{{- /* A Pod reaches only the Services of its own IP families. */}}
{{- $podsHaveOneFamily := eq (len $pods) 1 }}
{{- $podsLackFamily := and $podsHaveOneFamily (ne (first $services | contains ":") (first $pods | contains ":")) }}
{{- if $podsLackFamily }}
  - Pods could not reach the `kubernetes` Service, which has the IP family of the first Service subnet. Add a
    range of that family to network.podSubnets.
{{- end }}

{{/* The error for an address that cannot begin a subnet. Argument: dict with key and subnet. */}}
{{- define "pilothouse.validate.subnetAddress" }}
  {{- $bits := include "pilothouse.addressBits" .subnet }}
  {{- $prefix := regexFind "[0-9]+$" .subnet | atoi }}
  {{- $hasHostBits := substr $prefix (len $bits) $bits | contains "1" }}

  {{- /* 127.0.0.0/8, 224.0.0.0/4, ::1 and ff00::/8. */}}
  {{- $isLoopbackOrMulticast := regexMatch "^(01111111.{24}|1110.{28}|0{127}1|1{8}.{120})$" $bits }}

  {{- if $hasHostBits }}
    - {{ .key }}: {{ .subnet }} has host bits set. Use the first address of the range.
  {{- else if $isLoopbackOrMulticast }}
    - {{ .key }}: {{ .subnet }} is a loopback or multicast range. Use a private range.
  {{- end }}
{{- end }}

{{/* Errors in the size and place of a Service subnet. Argument: dict with subnet, isFirst and podSubnets. */}}
{{- define "pilothouse.validate.serviceSubnet" }}
  {{- $service := .subnet }}
  {{- $prefix := regexFind "[0-9]+$" $service | atoi }}
  {{- $isIPv6 := contains ":" $service }}

  {{- $isTooLarge := lt $prefix ($isIPv6 | ternary 64 2) }}
  {{- if $isTooLarge }}
    - The Service subnet {{ $service }} is too large for kube-apiserver. Set network.serviceSubnets to a /2 or
      smaller range (IPv6: /64).
  {{- end }}

  {{- /* kube-apiserver has a minimum only for the first subnet. */}}
  {{- $isTooSmall := gt $prefix ($isIPv6 | ternary 125 29) }}
  {{- if and .isFirst $isTooSmall }}
    - The Service subnet {{ $service }} is too small: kube-apiserver needs at least 8 addresses. Set the first
      entry of network.serviceSubnets to a /29 or larger range (IPv6: /125).
  {{- end }}

  {{- /* A Service subnet may lie inside the Pod subnet, because no node gets a Pod CIDR from that part. */}}
  {{- range $pod := .podSubnets }}
    {{- if include "pilothouse.cidrContains" (dict "outer" $service "inner" $pod) }}
      - The Service subnet {{ $service }} contains the Pod subnet {{ $pod }}, so no node would get a Pod CIDR.
        Set network.serviceSubnets and network.podSubnets to separate ranges.
    {{- end }}
  {{- end }}
{{- end }}

{{/* The error for a Pod subnet that does not fit the nodes' CIDRs. Argument: dict with subnet and args
     (of kube-controller-manager). */}}
{{- define "pilothouse.validate.podSubnet" }}
  {{- $prefix := regexFind "[0-9]+$" .subnet | atoi }}
  {{- $isIPv6 := contains ":" .subnet }}

  {{- /* The flag for the family comes first, then the general flag, and then the default. */}}
  {{- $flag := $isIPv6 | ternary "node-cidr-mask-size-ipv6" "node-cidr-mask-size-ipv4" }}
  {{- $nodePrefix := coalesce
        (include "pilothouse.flagValue" (dict "args" .args "flag" $flag) | atoi)
        (include "pilothouse.flagValue" (dict "args" .args "flag" "node-cidr-mask-size") | atoi)
        ($isIPv6 | ternary 64 24) }}

  {{- /* kube-controller-manager allows at most 2^16 IPv6 node CIDRs. */}}
  {{- $shortest := $isIPv6 | ternary (max 0 (sub $nodePrefix 16)) 0 | int }}
  {{- $isTooLarge := lt $prefix $shortest }}
  {{- $isTooSmall := gt $prefix $nodePrefix }}
  {{- if or $isTooLarge $isTooSmall }}
    - The Pod subnet {{ .subnet }} cannot be split into /{{ $nodePrefix }} node CIDRs. Set network.podSubnets to a
      range between /{{ $shortest }} and /{{ $nodePrefix }}, or add --{{ $flag }} to controllerManager.extraArgs.
  {{- end }}
{{- end }}
