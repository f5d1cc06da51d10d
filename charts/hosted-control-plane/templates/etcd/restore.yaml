{{- if .Values.restore.url }}
{{- /* The first etcd Pod writes its progress and the encrypted keys here, for the certificate-authority. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "pilothouse.name" (list $ "restore") }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (list $ "etcd") | nindent 4 }}
{{- with .Values.restore.caBundle }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "pilothouse.name" (list $ "restore-ca") }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (list $ "etcd") | nindent 4 }}
data:
  ca.crt: {{ . | quote }}
{{- end }}
{{- end }}
