{{- /* A restore needs this CA to check the store of new backups for later work. */}}
{{- if and .Values.restore.url .Values.backup.url .Values.backup.caBundle }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "etcd-backup" "suffix" "backup-ca") | nindent 2 }}
data:
  ca.crt: {{ .Values.backup.caBundle | quote }}
{{- end }}
