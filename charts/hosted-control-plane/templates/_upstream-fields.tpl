{{/* Checks the values that are passed on in an upstream format. Their readers may ignore an unknown
     field, which widens an audit rule or a NetworkPolicy. tests/support/upstream/configuration-types
     generates upstream-types.json and describes its format. */}}

{{/* The errors in all such values, as a YAML list. Argument: context. */}}
{{- define "pilothouse.upstreamFieldErrors" -}}
{{- $types := .Files.Get "upstream-types.json" | fromJson -}}
{{- $rules := dict "structs" $types.structs "allowed" (.Values.allowUnknownFields | default list) -}}
{{- range $key, $type := $types.values -}}
{{- $value := $.Values -}}
{{- range splitList "." $key }}{{ $value = index ($value | default dict) . }}{{ end -}}
{{- include "pilothouse.fieldErrors" (list $value $type $key $rules) -}}
{{- end -}}
{{- end }}

{{/* The errors in one value or field, as items of a YAML list. Argument: list value type key rules. */}}
{{- define "pilothouse.fieldErrors" -}}
{{- $value := index . 0 }}{{ $type := index . 1 }}{{ $key := index . 2 }}{{ $rules := index . 3 -}}
{{- $shape := $type -}}
{{- if hasPrefix "[]" $type }}{{ $shape = "slice" }}{{ end -}}
{{- if or (hasPrefix "map[string]" $type) (hasKey $rules.structs $type) }}{{ $shape = "map" }}{{ end -}}
{{- if or (kindIs "invalid" $value) (eq $type "any") -}}
{{- else if and (eq $shape "slice") (kindIs "slice" $value) -}}
{{- range $index, $item := $value -}}
{{- include "pilothouse.fieldErrors" (list $item (trimPrefix "[]" $type) (printf "%s[%d]" $key $index) $rules) -}}
{{- end -}}
{{- else if and (eq $shape "map") (kindIs "map" $value) -}}
{{- range $name, $field := $value -}}
{{- $fieldKey := printf "%s.%s" $key $name -}}
{{- $fieldType := trimPrefix "map[string]" $type -}}
{{- if hasKey $rules.structs $type }}{{ $fieldType = get (get $rules.structs $type) $name }}{{ end -}}
{{- if $fieldType -}}
{{- include "pilothouse.fieldErrors" (list $field $fieldType $fieldKey $rules) -}}
{{- else if not (has $name $rules.allowed) -}}
{{- $remedy := "Correct its spelling and case. If only another version has it, add its name to allowUnknownFields." }}
- {{ printf "%s is an unknown field. %s" $fieldKey $remedy | quote }}
{{- end -}}
{{- end -}}
{{- else -}}
{{- $rule := $shape | get (dict
      "map" (list `^\{` "a map")
      "slice" (list `^\[` "a list")
      "string" (list `^"` "a string, and put a number in quotes")
      "boolean" (list `^(true|false)$` "true or false")
      "integer" (list `^-?[0-9]+$` "a whole number")
      "number" (list `^-?[0-9]` "a number")
      "duration" (list `^"(0|([0-9]*\.?[0-9]+(ns|us|ms|s|m|h))+)"$` "a duration such as 1h30m")) -}}
{{- if not (regexMatch (first $rule) (toJson $value)) }}
- {{ printf "%s has the wrong type. Use %s." $key (last $rule) | quote }}
{{- end -}}
{{- end -}}
{{- end }}
