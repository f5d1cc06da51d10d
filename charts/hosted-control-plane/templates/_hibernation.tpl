{{/* Hibernation (ADR 44). The argument is the context. */}}

{{/* The flag of every component that sleeps, as a YAML list. Empty if hibernation is off. */}}
{{- define "pilothouse.hibernationArguments" -}}
{{- if (.Values.hibernation).after -}}
- --hibernate-with={{ include "pilothouse.host" (list . "kube-apiserver-addresses") }}:8686
{{- end }}
{{- end }}

{{/* The URL of the API servers for components that must not keep them awake. */}}
{{- define "pilothouse.internalApiServerURL" -}}
{{- if (.Values.hibernation).after -}}
https://{{ include "pilothouse.host" (list . "kube-apiserver-internal") }}:6443
{{- else -}}
{{ include "pilothouse.apiServerURL" . }}
{{- end }}
{{- end }}
