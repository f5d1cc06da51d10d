{{- if .Values.clusterAPI.enabled }}
{{- $account := splitList "/" .Values.clusterAPI.bootstrapServiceAccount }}
{{- /* cluster-bootstrap adds the endpoint and the status. */}}
apiVersion: controlplane.pilothouse.io/v1alpha1
kind: PilothouseControlPlane
metadata:
  name: {{ include "pilothouse.release" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (dict "root" $ "name" "cluster-api") | nindent 4 }}
spec:
  {{- /* Cluster API creates no Machines while this version is ahead of the one in the status. */}}
  version: v{{ .Values.emulatedVersion | default (include "pilothouse.kubernetesVersion" .) }}
---
{{- /* The role that is aggregated to the core manager does not reach the bootstrap provider. */}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "cluster-api") | nindent 2 }}
rules:
  - apiGroups: [controlplane.pilothouse.io]
    resources: [pilothousecontrolplanes]
    resourceNames: [{{ include "pilothouse.release" . | quote }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "cluster-api") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "pilothouse.release" . }}-cluster-api
subjects:
  - kind: ServiceAccount
    name: {{ last $account | quote }}
    namespace: {{ first $account | quote }}
{{- end }}
