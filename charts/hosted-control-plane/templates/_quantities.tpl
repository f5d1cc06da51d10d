{{/* Converts quantities and durations to numbers. */}}

{{/* Number of bytes in a quantity such as 8Gi. Argument: quantity. */}}
{{- define "pilothouse.bytes" }}
  {{- $factors := dict
        "" 1 "k" 1000 "M" 1000000 "G" 1000000000 "T" 1000000000000
        "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
  {{- $number := toString . | regexFind "^[0-9]+" | atoi }}
  {{- $unit := toString . | regexFind "[A-Za-z]*$" }}
  {{- mul $number (get $factors $unit) }}
{{- end }}

{{/* Number of seconds in a duration such as 30s or 1h30m. Argument: duration. */}}
{{- define "pilothouse.seconds" }}
  {{- $factors := dict "s" 1 "m" 60 "h" 3600 "d" 86400 }}
  {{- $seconds := 0 }}
  {{- range $part := regexFindAll "[0-9]+[smhd]" (toString .) -1 }}
    {{- $number := regexFind "^[0-9]+" $part | atoi }}
    {{- $unit := regexFind "[a-z]$" $part }}
    {{- $seconds = add $seconds (mul $number (get $factors $unit)) }}
  {{- end }}
  {{- $seconds }}
{{- end }}
