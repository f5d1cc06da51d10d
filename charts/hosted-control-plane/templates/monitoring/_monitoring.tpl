{{/* Helpers for metrics and alerts. */}}

{{/* The port of etcd's plain HTTP metrics, or 0. Argument: context. */}}
{{- define "pilothouse.etcdMetricsPort" -}}
{{- if kindIs "invalid" .Values.etcd.metricsPort -}}
{{ ternary 2382 0 .Values.podMonitor.enabled }}
{{- else -}}
{{ int .Values.etcd.metricsPort }}
{{- end }}
{{- end }}

{{/* The rule groups of monitoring/alerts.yaml for this release, as YAML. The Prometheus Operator
     names a PodMonitor's job NAMESPACE/NAME. Argument: context. */}}
{{- define "pilothouse.alerts" -}}
{{- .Files.Get "monitoring/alerts.yaml"
    | replace "$job" (printf "%s/%s" .Release.Namespace (include "pilothouse.release" .))
    | replace "$backupEnabled" (ternary "1" "0" (ne .Values.backup.url ""))
    | replace "$etcdReplicas" (toString (int .Values.etcd.replicas)) }}
{{- end }}

{{/* The names of all alerts, as a YAML list. Argument: context. */}}
{{- define "pilothouse.alertNames" -}}
{{- range (include "pilothouse.alerts" . | fromYaml).groups }}
{{- range .rules }}
- {{ .alert }}
{{- end }}
{{- end }}
{{- end }}
