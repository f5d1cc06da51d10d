{{/* Helpers for CIDRs. Templates have no IP functions, so addresses are compared as strings of bits. */}}

{{/* The 32 or 128 bits of a CIDR's address. Argument: CIDR. */}}
{{- define "pilothouse.addressBits" }}
  {{- $address := splitList "/" . | first }}
  {{- if contains ":" $address }}
    {{- /* No template function parses hexadecimal reliably. */}}
    {{- $bitsOfDigit := dict
          "0" "0000" "1" "0001" "2" "0010" "3" "0011" "4" "0100" "5" "0101" "6" "0110" "7" "0111"
          "8" "1000" "9" "1001" "a" "1010" "b" "1011" "c" "1100" "d" "1101" "e" "1110" "f" "1111" }}
    {{- $omittedGroups := sub 8 (splitList ":" $address | compact | len) | int }}
    {{- $expanded := replace "::" (printf ":%s" (repeat $omittedGroups "0:")) $address }}
    {{- range $group := splitList ":" $expanded | compact }}
      {{- $digits := printf "000%s" $group | trunc -4 | lower }}
      {{- range splitList "" $digits }}
        {{- get $bitsOfDigit . }}
      {{- end }}
    {{- end }}
  {{- else }}
    {{- range $octet := splitList "." $address }}
      {{- printf "%08b" (atoi $octet) }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Why a CIDR is invalid, as the rest of a sentence, or nothing. Argument: CIDR. */}}
{{- define "pilothouse.cidrProblem" }}
  {{- $address := splitList "/" . | first }}
  {{- $prefix := regexFind "[0-9]+$" . | atoi }}
  {{- $isIPv6 := contains ":" $address }}
  {{- $length := $isIPv6 | ternary 128 32 }}

  {{- $octet := "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])" }}
  {{- $isValidIPv4 := regexMatch (printf `^(%s\.){3}%s$` $octet $octet) $address }}
  {{- $groups := splitList ":" $address | compact | len }}
  {{- $isAbbreviated := eq (splitList "::" $address | len) 2 }}
  {{- $isValidIPv6 := and
        (or (eq $groups 8) (and $isAbbreviated (lt $groups 8)))
        (regexMatch "^[0-9a-fA-F:]+$" $address)
        (not (regexMatch "[0-9a-fA-F]{5}|:::" $address)) }}

  {{- if and (not $isIPv6) (not $isValidIPv4) -}}
    is not a valid CIDR such as 10.96.0.0/16
  {{- else if and $isIPv6 (not $isValidIPv6) -}}
    is not a valid CIDR such as fd00:96::/112
  {{- else if gt $prefix $length -}}
    has a prefix length above {{ $length }}
  {{- else if include "pilothouse.addressBits" . | substr $prefix $length | contains "1" -}}
    has host bits set. Use the first address of the range
  {{- end }}
{{- end }}

{{/* "true" if one valid CIDR contains another, or nothing. Argument: dict with outer and inner. */}}
{{- define "pilothouse.cidrContains" }}
  {{- $outerBits := include "pilothouse.addressBits" .outer }}
  {{- $innerBits := include "pilothouse.addressBits" .inner }}
  {{- $outerPrefix := regexFind "[0-9]+$" .outer | atoi }}
  {{- $innerPrefix := regexFind "[0-9]+$" .inner | atoi }}
  {{- $isSameFamily := eq (len $outerBits) (len $innerBits) }}
  {{- if and $isSameFamily (le $outerPrefix $innerPrefix) (hasPrefix (trunc $outerPrefix $outerBits) $innerBits) -}}
    true
  {{- end }}
{{- end }}
