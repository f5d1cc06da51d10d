{{/* The rule groups of monitoring/alerts.yaml for this release, as YAML. The Prometheus Operator
     names a PodMonitor's job NAMESPACE/NAME. Argument: context. */}}
{{- define "pilothouse.alerts" }}
  {{- .Files.Get "monitoring/alerts.yaml"
        | replace "$job" (printf "%s/%s" .Release.Namespace (include "pilothouse.release" .))
        | replace "$backupEnabled" (ternary "1" "0" (ne .Values.backup.url ""))
        | replace "$etcdReplicas" (toString (int .Values.etcd.replicas)) }}
{{- end }}
