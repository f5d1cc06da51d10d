{{/* Helpers that several templates of etcd share. */}}

{{/* "true" if deleting one etcd Pod would delete the only copy of the data (ADR 72), or nothing.
     Argument: context. */}}
{{- define "pilothouse.podHasOnlyCopy" }}
  {{- if and .Values.etcd.storage.emptyDir (eq (int .Values.etcd.replicas) 1) }}true{{ end }}
{{- end }}

{{/* The port of etcd's plain HTTP metrics, or 0. Argument: context. */}}
{{- define "pilothouse.etcdMetricsPort" }}
  {{- if kindIs "invalid" .Values.etcd.metricsPort }}
    {{- .Values.podMonitor.enabled | ternary 2382 0 }}
  {{- else }}
    {{- int .Values.etcd.metricsPort }}
  {{- end }}
{{- end }}
