{{- if not (include "pilothouse.hasExternalEtcd" .) }}
{{- $release := include "pilothouse.release" . }}
{{- $component := dict "root" $ "name" "etcd" "annotations" .Values.restore.serviceAccountAnnotations }}
{{- /* Lists the Pods of the largest cluster, so that scaling does not change the Role. */}}
{{- $pods := list }}
{{- range $ordinal := until 5 }}
  {{- $pods = append $pods (printf "%s-etcd-%d" $release $ordinal) }}
{{- end }}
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
    resourceNames: [{{ $release }}-etcd-record]
    verbs: [get, create, patch, update]
  {{- /* A recovery checks a snapshot against the API servers' settings. */}}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-settings-record]
    verbs: [get]
  {{- if .Values.restore.url }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-restore]
    verbs: [get, update]
  {{- end }}
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $release }}-etcd]
    verbs: [get, watch]
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- toYaml $pods | nindent 6 }}
    verbs: [get, watch]
  {{- /* In a pause, the members wait until the API servers and the backup have stopped. The leader
         also checks whether members share a node. */}}
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  {{- /* The name of the preflight Job changes with the template. */}}
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get]
  {{- $replacesLostVolumes := include "pilothouse.seconds" .Values.etcd.lostVolumeTimeout | int }}
  {{- $replacesVolumes := include "pilothouse.replacesVolumes" . }}
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range $pod := $pods }}
      - data-{{ $pod }}
      {{- end }}
    verbs: [get, patch{{ if or $replacesLostVolumes $replacesVolumes }}, delete{{ end }}]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames:
      {{- toYaml $pods | nindent 6 }}
    verbs: [create]
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- toYaml $pods | nindent 6 }}
    verbs: [delete]
{{- end }}
