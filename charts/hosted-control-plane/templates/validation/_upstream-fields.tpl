{{/* Errors in the values that are passed on in an upstream format. Their readers may ignore an unknown
     field, which widens an audit rule or a NetworkPolicy. tests/support/upstream/configuration-types
     generates upstream-types.json and describes its format. Argument: context. */}}
{{- define "pilothouse.validate.upstreamFields" }}
  {{- $types := .Files.Get "upstream-types.json" | fromJson }}
  {{- $rules := dict "structs" $types.structs "allowed" (.Values.allowUnknownFields | default list) }}
  {{- range $key, $type := $types.values }}
    {{- $value := $.Values }}
    {{- range $step := splitList "." $key }}
      {{- $value = index ($value | default dict) $step }}
    {{- end }}
    {{- include "pilothouse.validate.field" (dict "key" $key "value" $value "type" $type "rules" $rules) }}
  {{- end }}

  {{- $quantity := `^[0-9]*\.?[0-9]+([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$` }}
  {{- $kubelet := .Values.nodes.kubeletConfiguration | default dict }}
  {{- range $key, $reserved := pick $kubelet "kubeReserved" "systemReserved" }}
    {{- range $resource, $amount := kindIs "map" $reserved | ternary $reserved dict }}
      {{- if and (kindIs "string" $amount) (not (regexMatch $quantity $amount)) }}
        - nodes.kubeletConfiguration.{{ $key }}.{{ $resource }} is not a quantity. Use a value such as 500m or 1Gi.
      {{- end }}
    {{- end }}
  {{- end }}

  {{- /* The audit policy is a Pod annotation, and an object's annotations are limited to 256 KiB. */}}
  {{- $audit := .Values.apiServer.audit }}
  {{- $length := len (toJson $audit.rules) }}
  {{- if and $audit.enabled (gt $length 245760) }}
    - apiServer.audit.rules is too large for a Pod annotation ({{ $length }} bytes as JSON). Shorten the rules to
      at most 245760 bytes.
  {{- end }}
{{- end }}

{{/* Errors in one value and, recursively, in its items and fields.
     Argument: dict with key, value, type and rules (the known structs, and the allowed unknown fields). */}}
{{- define "pilothouse.validate.field" }}
  {{- $struct := get .rules.structs .type }}
  {{- $isStruct := hasKey .rules.structs .type }}
  {{- $shape := .type }}
  {{- if hasPrefix "[]" .type }}
    {{- $shape = "slice" }}
  {{- else if or $isStruct (hasPrefix "map[string]" .type) }}
    {{- $shape = "map" }}
  {{- end }}

  {{- if or (kindIs "invalid" .value) (eq .type "any") }}
    {{- /* Null is valid for every type. */}}
  {{- else if and (eq $shape "slice") (kindIs "slice" .value) }}
    {{- $type := trimPrefix "[]" .type }}
    {{- range $index, $item := .value }}
      {{- $key := printf "%s[%d]" $.key $index }}
      {{- include "pilothouse.validate.field" (dict "key" $key "value" $item "type" $type "rules" $.rules) }}
    {{- end }}
  {{- else if and (eq $shape "map") (kindIs "map" .value) }}
    {{- range $name, $field := .value }}
      {{- $key := printf "%s.%s" $.key $name }}
      {{- $type := trimPrefix "map[string]" $.type }}
      {{- if $isStruct }}
        {{- $type = get $struct $name }}
      {{- end }}
      {{- if $type }}
        {{- include "pilothouse.validate.field" (dict "key" $key "value" $field "type" $type "rules" $.rules) }}
      {{- else if not (has $name $.rules.allowed) }}
        - {{ $key }} is an unknown field. Correct its spelling and case. If only another version has it, add its
          name to allowUnknownFields.
      {{- end }}
    {{- end }}
  {{- else }}
    {{- $duration := `^"(0|([0-9]*\.?[0-9]+(ns|us|ms|s|m|h))+)"$` }}
    {{- $shapes := dict
          "map" (dict "json" `^\{` "advice" "a map")
          "slice" (dict "json" `^\[` "advice" "a list")
          "string" (dict "json" `^"` "advice" "a string, and put a number in quotes")
          "boolean" (dict "json" `^(true|false)$` "advice" "true or false")
          "integer" (dict "json" `^-?[0-9]+$` "advice" "a whole number")
          "number" (dict "json" `^-?[0-9]` "advice" "a number")
          "duration" (dict "json" $duration "advice" "a duration such as 1h30m") }}
    {{- $expected := get $shapes $shape }}
    {{- if not (regexMatch $expected.json (toJson .value)) }}
      - {{ .key }} has the wrong type. Use {{ $expected.advice }}.
    {{- end }}
  {{- end }}
{{- end }}
