{{- /* A change of these two values replaces the release's objects, so no process could reject it. Helm
       rejects it with `lookup`, which Argo CD lacks. Argo CD therefore applies these immutable
       ConfigMaps in an earlier wave: Kubernetes rejects the change, and the sync stops
       (docs/design/settings.md#changes). */}}
{{- /* This name must not depend on nameOverride. One Helm release can have several subcharts. */}}
{{- $prefix := .Release.Name }}
{{- if contains "/charts/" .Template.BasePath }}
  {{- $prefix = printf "%s-%s" $prefix (sha256sum .Template.BasePath | trunc 8) }}
{{- end }}
{{- $release := include "pilothouse.release" . }}
{{- $etcdMode := include "pilothouse.hasExternalEtcd" . | empty | ternary "own" "external" }}
{{- /* Argo CD prunes in reverse order, beginning in the earliest wave that has an object to prune. A new
       name prunes all other objects, so its check needs a wave before all of them. */}}
{{- $fixed := list
      (dict "name" (printf "%s-name-is-fixed" $prefix) "value" $release "wave" "-2")
      (dict "name" (printf "%s-etcd-mode-is-fixed" $release) "value" $etcdMode "wave" "-1") }}
{{- range $fixed }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (dict "root" $ "name" "fixed-values") | nindent 4 }}
  annotations:
    argocd.argoproj.io/sync-wave: {{ .wave | quote }}
immutable: true
data:
  value: {{ .value | quote }}
{{- end }}
