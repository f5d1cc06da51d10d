{{- $release := include "pilothouse.release" . }}
{{- $component := dict "root" $ "name" "cluster-bootstrap" }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-trust, {{ $release }}-version-record]
    verbs: [get, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-settings-record]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [services]
    resourceNames: [{{ $release }}-kube-apiserver, {{ $release }}-konnectivity]
    verbs: [get, watch]
  {{- with $kubeconfigs := include "pilothouse.kubeconfigs" . | fromJson }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      {{- range $name, $_ := $kubeconfigs }}
      - {{ $release }}-kubeconfig-{{ $name }}
      {{- end }}
    verbs: [get, watch]
  {{- end }}
  {{- if .Values.clusterAPI.enabled }}
  - apiGroups: [controlplane.pilothouse.io]
    resources: [pilothousecontrolplanes]
    resourceNames: [{{ quote $release }}]
    verbs: [get, watch, patch]
  - apiGroups: [controlplane.pilothouse.io]
    resources: [pilothousecontrolplanes/status]
    resourceNames: [{{ quote $release }}]
    verbs: [patch]
  - apiGroups: [cluster.x-k8s.io]
    resources: [clusters]
    resourceNames: [{{ quote $release }}]
    verbs: [get, watch]
  {{- end }}
