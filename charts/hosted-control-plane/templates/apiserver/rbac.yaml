{{- $release := include "pilothouse.release" . }}
{{- $component := dict "root" $ "name" "kube-apiserver" }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  {{- include "pilothouse.supervisorRules" $component | nindent 2 }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames:
      - {{ $release }}-version-record
      {{- if include "pilothouse.hasExternalEtcd" . }}
      - {{ $release }}-etcd-record
      {{- end }}
    verbs: [get, create, patch, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-settings-record]
    verbs: [get, update]
