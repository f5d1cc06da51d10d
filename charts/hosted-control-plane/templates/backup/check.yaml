{{- /* etcd-backup writes here whether a new control plane may start empty. The certificate authority waits for
       that before it creates keys (docs/design/backup.md#earlier-backups). */}}
{{- if include "pilothouse.checksForEarlierBackup" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "etcd-backup" "suffix" "backup-check") | nindent 2 }}
{{- end }}
