{{- /* TokenReviews have no namespace, so a Role cannot allow them. */}}
{{- with .Values.certificateAuthority.tokenReview }}
{{- if and .enabled .createClusterRole }}
{{- $account := printf "%s-certificate-authority" (include "pilothouse.release" $) }}
{{- $name := printf "pilothouse:%s:%s" $.Release.Namespace $account }}
{{- $labels := include "pilothouse.labels" (dict "root" $ "name" "certificate-authority") | fromYaml }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- toYaml $labels | nindent 4 }}
rules:
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ $.Release.Namespace | quote }}}
{{- end }}
{{- end }}
