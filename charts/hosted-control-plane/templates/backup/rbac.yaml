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
  {{- /* In a pause, the backup waits until the API servers have stopped. */}}
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [{{ $release }}-etcd-backup]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-pause-record, {{ $release }}-backup-check]
    verbs: [patch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-etcd-record]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-settings-record]
    verbs: [get, update]
{{- end }}
