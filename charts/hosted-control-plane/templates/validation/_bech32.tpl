{{/* The checksum of age's public keys, as specified in BIP 173. Templates have no bit operations, so its
     30 bits are a string of binary digits. */}}

{{/* "true" if the checksum of a key is correct, or nothing. Argument: a key that the schema accepts. */}}
{{- define "pilothouse.hasBech32Checksum" }}
  {{- $prefix := regexFind "^.*1" . | trimSuffix "1" }}
  {{- $highBits := list }}
  {{- $lowBits := list }}
  {{- range $index := until (len $prefix) }}
    {{- $highBits = append $highBits (div (index $prefix $index) 32) }}
    {{- $lowBits = append $lowBits (mod (index $prefix $index) 32) }}
  {{- end }}

  {{- $alphabet := dict }}
  {{- range $value, $character := splitList "" "qpzry9x8gf2tvdw0s3jn54khce6mua7l" }}
    {{- $_ := set $alphabet $character $value }}
  {{- end }}

  {{- $generators := list 0x2a1462b3 0x3d4233dd 0x1ea119fa 0x26508e6d 0x3b6a57b2 }}
  {{- $checksum := printf "%030b" 1 }}
  {{- range $symbol := concat $highBits (list 0) $lowBits (regexFind "[^1]*$" . | splitList "") }}
    {{- $value := kindIs "string" $symbol | ternary (get $alphabet (toString $symbol)) $symbol }}
    {{- $overflow := trunc 5 $checksum }}
    {{- $checksum = printf "%s%05b" (substr 5 30 $checksum) $value }}
    {{- range $bit, $generator := $generators }}
      {{- if eq (substr $bit (add1 $bit | int) $overflow) "1" }}
        {{- $checksum = include "pilothouse.xor30" (list $checksum (printf "%030b" $generator)) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if eq $checksum (printf "%030b" 1) }}true{{ end }}
{{- end }}

{{/* The exclusive or of two strings of 30 binary digits. Added as decimal numbers, they have no carry, and a 2
     where both have a 1. Argument: list of both. */}}
{{- define "pilothouse.xor30" }}
  {{- $high := add (first . | trunc 15 | atoi) (last . | trunc 15 | atoi) }}
  {{- $low := add (first . | trunc -15 | atoi) (last . | trunc -15 | atoi) }}
  {{- printf "%015d%015d" $high $low | replace "2" "0" }}
{{- end }}
