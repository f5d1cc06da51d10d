{{- if and .Values.backup.url .Values.backup.caBundle }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "pilothouse.name" (list $ "backup-ca") }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (list $ "etcd-backup") | nindent 4 }}
data:
  ca.crt: {{ .Values.backup.caBundle | quote }}
{{- end }}
