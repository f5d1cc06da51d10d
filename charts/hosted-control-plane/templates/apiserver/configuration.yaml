{{- $api := .Values.apiServer }}
{{- if $api.jwtAuthenticators }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "kube-apiserver" "suffix" "authentication") | nindent 2 }}
data:
  jwt.json: {{ $api.jwtAuthenticators | toJson | quote }}
{{- end }}
