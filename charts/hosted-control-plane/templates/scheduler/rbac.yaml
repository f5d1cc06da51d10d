{{- $component := dict "root" $ "name" "kube-scheduler" }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  {{- include "pilothouse.leaderElectedRules" $component | nindent 2 }}
