{{- /* Kubernetes cannot change a claim template, so this Job replaces etcd's StatefulSet when etcd.storage
       changes (docs/design/etcd.md#claim-template). */}}
{{- if not (include "pilothouse.hasExternalEtcd" .) }}
{{- $release := include "pilothouse.release" . }}
{{- $storage := .Values.etcd.storage }}
{{- $statefulSet := printf "%s-etcd" $release }}
{{- $component := dict "root" $ "name" "etcd-storage" }}

{{- $arguments := list "replace-claim-template" $statefulSet (print "--size=" $storage.size) }}
{{- with $storage.className }}
  {{- $arguments = append $arguments (print "--class=" .) }}
{{- end }}
{{- $arguments = append $arguments (print "--consent-entry=" (include "pilothouse.storageConsent" .)) }}
{{- if include "pilothouse.replacesVolumes" . }}
  {{- $arguments = append $arguments "--has-consent" }}
{{- end }}

{{- /* Only a list tells an empty namespace from a tool that cannot see the cluster, such as Argo CD. That tool
       gets an ordinary Job, because it would run a hook in every sync, and before the pull Secret exists. */}}
{{- $isHook := or .Release.IsUpgrade (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" | empty | not) }}
{{- $annotations := dict }}
{{- if $isHook }}
  {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $statefulSet }}
  {{- $comparison := dict "claims" (dig "spec" "volumeClaimTemplates" list $live) "storage" $storage }}
  {{- /* A revision cannot know from which storage a rollback will return to it. */}}
  {{- $events := include "pilothouse.storageDifferences" $comparison | empty | ternary "pre-rollback" "pre-rollback,pre-upgrade" }}
  {{- $annotations = dict
        "helm.sh/hook" $events
        "helm.sh/hook-weight" "-1"
        "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- else }}
  {{- $arguments = append $arguments (printf "--manifest=%s-etcd-storage" $release) }}
{{- end }}
{{- $pod := include "pilothouse.commandPod" (dict "root" $ "name" $component.name "label" $component.name "args" $arguments) }}
{{- $_ := set $component "custom" (dict "annotations" $annotations) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $statefulSet }}]
    verbs: [get, create, delete, patch]
  {{- if not $isHook }}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $release }}-etcd-storage], verbs: [get]}
  {{- end }}
  {{- /* A claim that has never got a volume is made again from the new template. */}}
  {{- range $resource, $prefix := dict "persistentvolumeclaims" "data-" "pods" "" }}
  - apiGroups: [""]
    resources: [{{ $resource }}]
    resourceNames:
      {{- range $ordinal := until 5 }}
      - {{ $prefix }}{{ $statefulSet }}-{{ $ordinal }}
      {{- end }}
    verbs: [get, delete]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $release }}-etcd-storage}
subjects:
  - {kind: ServiceAccount, name: {{ $release }}-etcd-storage, namespace: {{ .Release.Namespace | quote }}}
{{- /* After a failed apply, Argo CD waits for the other objects before it retries. They can wait for etcd's new
       spec, so the Job has to bring all of it. */}}
{{- if not $isHook }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
data:
  statefulset.json: {{ include (print .Template.BasePath "/etcd/statefulset.yaml") . | fromYaml | toJson | quote }}
{{- end }}
{{- /* A namespace that denies all other egress would keep the Job from the management API. */}}
{{- if and .Values.networkPolicies.enabled .Values.networkPolicies.egress.enabled }}
---
{{ include "pilothouse.networkPolicy" $component }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- $job := dict "root" $ "name" $component.name }}
  {{- if $isHook }}
    {{- $_ := set $job "custom" (dict "annotations" (set (deepCopy $annotations) "helm.sh/hook-weight" "0")) }}
  {{- else }}
    {{- /* A Job's template is immutable, so the name has its hash. */}}
    {{- $_ := set $job "suffix" (printf "etcd-storage-%s" (sha256sum $pod | trunc 8)) }}
  {{- end }}
  {{- include "pilothouse.metadata" $job | nindent 2 }}
spec:
  backoffLimit: 2
  {{- if $isHook }}
  {{- /* A Pod that starts after Helm has given up must not change the StatefulSet. Helm waits 5 minutes. */}}
  activeDeadlineSeconds: 240
  {{- end }}
  template:
    {{- $pod | nindent 4 }}
{{- end }}
