{{/* Converts quantities and durations to numbers. */}}

{{/* Number of bytes in a quantity such as 8Gi. Argument: quantity. */}}
{{- define "pilothouse.bytes" -}}
{{- $units := dict "" 1 "k" 1000 "M" 1000000 "G" 1000000000 "T" 1000000000000 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{ mul (regexFind "^[0-9]+" (toString .) | int64) (get $units (regexFind "[A-Za-z]*$" (toString .)) | int64) }}
{{- end }}

{{/* Number of seconds in a duration such as 30s or 1h30m. Argument: duration. */}}
{{- define "pilothouse.seconds" -}}
{{- $units := dict "s" 1 "m" 60 "h" 3600 "d" 86400 -}}
{{- $seconds := 0 -}}
{{- range regexFindAll "[0-9]+[smhd]" (toString .) -1 -}}
{{- $seconds = add $seconds (mul (regexFind "^[0-9]+" . | atoi) (get $units (regexFind "[a-z]$" .))) -}}
{{- end -}}
{{ $seconds }}
{{- end }}
