{{/* Helpers for CIDRs. Templates have no IP functions, so addresses are compared as strings of bits. */}}

{{/* The 32 or 128 bits of a CIDR's address. Argument: CIDR. */}}
{{- define "pilothouse.addressBits" }}
  {{- $address := splitList "/" . | first }}
  {{- $isIPv6 := contains ":" $address }}

  {{- if $isIPv6 }}
    {{- include "pilothouse.ipv6Bits" $address }}
  {{- else }}
    {{- range $octet := splitList "." $address }}
      {{- printf "%08b" (atoi $octet) }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The 128 bits of an IPv6 address. Argument: address. */}}
{{- define "pilothouse.ipv6Bits" }}
  {{- /* "::" stands for the groups of zeros that complete the eight groups. */}}
  {{- $omittedGroups := sub 8 (splitList ":" . | compact | len) | int }}
  {{- $expanded := replace "::" (printf ":%s" (repeat $omittedGroups "0:")) . }}

  {{- /* No template function parses hexadecimal reliably. */}}
  {{- $bitsOfDigit := dict
        "0" "0000" "1" "0001" "2" "0010" "3" "0011" "4" "0100" "5" "0101" "6" "0110" "7" "0111"
        "8" "1000" "9" "1001" "a" "1010" "b" "1011" "c" "1100" "d" "1101" "e" "1110" "f" "1111" }}
  {{- range $group := splitList ":" $expanded | compact }}
    {{- $fourDigits := printf "000%s" $group | trunc -4 | lower }}
    {{- range $digit := splitList "" $fourDigits }}
      {{- get $bitsOfDigit $digit }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* "true" if one CIDR contains another, or nothing. Argument: dict with outer and inner. */}}
{{- define "pilothouse.cidrContains" }}
  {{- $outerBits := include "pilothouse.addressBits" .outer }}
  {{- $innerBits := include "pilothouse.addressBits" .inner }}
  {{- $outerPrefix := regexFind "[0-9]+$" .outer | atoi }}
  {{- $innerPrefix := regexFind "[0-9]+$" .inner | atoi }}

  {{- $isSameFamily := eq (len $outerBits) (len $innerBits) }}
  {{- $isLargeEnough := le $outerPrefix $innerPrefix }}
  {{- $sharesNetworkBits := hasPrefix (trunc $outerPrefix $outerBits) $innerBits }}
  {{- if and $isSameFamily $isLargeEnough $sharesNetworkBits }}true{{ end }}
{{- end }}

{{/* "true" if each outer CIDR contains the inner CIDR at the same index, or nothing. The outer list may
     be longer. Argument: dict with the lists outer and inner. */}}
{{- define "pilothouse.cidrsContain" }}
  {{- $containsAll := ge (len .outer) (len .inner) }}
  {{- range $index, $inner := .inner }}
    {{- $containsAll = and $containsAll
          (include "pilothouse.cidrContains" (dict "outer" (index $.outer $index) "inner" $inner)) }}
  {{- end }}

  {{- if $containsAll }}true{{ end }}
{{- end }}
