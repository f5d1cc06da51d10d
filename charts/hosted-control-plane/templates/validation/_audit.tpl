{{/* The error for an audit policy that does not fit the 256 KiB of a Pod's annotations. */}}
{{- $audit := .Values.apiServer.audit }}
{{- $length := len (toJson $audit.rules) }}
{{- if and $audit.enabled (gt $length 245760) }}
  - apiServer.audit.rules is too large for a Pod annotation ({{ $length }} bytes as JSON). Shorten the rules to
    at most 245760 bytes.
{{- end }}
