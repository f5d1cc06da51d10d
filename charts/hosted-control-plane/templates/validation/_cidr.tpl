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

{{/* "true" if one CIDR contains another, or nothing. Argument: dict with outer and inner. */}}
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
