{{- if .Values.backup.url }}
{{- $release := include "pilothouse.release" . }}
{{- $component := dict "root" $ "name" "etcd-backup" "annotations" .Values.backup.serviceAccountAnnotations }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-trust]
    verbs: [get, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-etcd-record]
    verbs: [get]
{{- end }}
