{{- $component := dict "root" $ "name" "kube-controller-manager" }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  {{- include "pilothouse.leaderElectedRules" $component | nindent 2 }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "pilothouse.release" . }}-settings-record]
    verbs: [get]
