{{/* A pause scales every workload to 0, and changes no Pod template (ADR 76). */}}

{{/* "true" if the control plane is paused, or nothing. Argument: context. */}}
{{- define "pilothouse.paused" }}
  {{- if or .Values.paused .Values.etcd.paused }}true{{ end }}
{{- end }}

{{/* The metadata of a Deployment or StatefulSet. The label tells a pause from any other scale-down.
     Argument: component. */}}
{{- define "pilothouse.workloadMetadata" -}}
{{ include "pilothouse.metadata" . }}
  {{- if include "pilothouse.paused" .root }}
  pilothouse.io/paused: "true"
  {{- end }}
{{- end }}

{{/* The replica count of a Deployment or StatefulSet. Argument: dict with root and replicas. */}}
{{- define "pilothouse.replicas" }}
  {{- if include "pilothouse.paused" .root }}0{{ else }}{{ .replicas }}{{ end }}
{{- end }}
