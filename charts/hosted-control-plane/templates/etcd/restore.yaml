{{- if .Values.restore.url }}
{{- /* The first etcd Pod writes its progress and the encrypted keys here, for the certificate-authority. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "etcd" "suffix" "restore") | nindent 2 }}
{{- with .Values.restore.caBundle }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "etcd" "suffix" "restore-ca") | nindent 2 }}
data:
  ca.crt: {{ . | quote }}
{{- end }}
{{- end }}
