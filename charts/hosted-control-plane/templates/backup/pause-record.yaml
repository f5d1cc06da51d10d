{{- /* etcd-backup writes here whether it has stored the last write, because no Pod remains to report that.
       A resume deletes the ConfigMap, so a result never counts for a later pause
       (docs/design/supervisors.md#causes-and-remedies). */}}
{{- if and .Values.backup.url .Values.paused }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "etcd-backup" "suffix" "pause-record") | nindent 2 }}
{{- end }}
