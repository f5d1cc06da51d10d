{{/* The error for an audit policy that is too large. */}}
{{- $audit := .Values.apiServer.audit }}

{{- /* The policy is a Pod annotation, and all annotations of a Pod must fit into 256 KiB
       (docs/design/settings.md#files). */}}
{{- $maxLength := mul 240 1024 }}
{{- $length := len (toJson $audit.rules) }}
{{- if and $audit.enabled (gt $length $maxLength) }}
  - apiServer.audit.rules is too large for a Pod annotation ({{ $length }} bytes as JSON). Shorten the rules to
    at most {{ $maxLength }} bytes.
{{- end }}
