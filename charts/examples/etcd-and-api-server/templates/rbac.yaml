{{- /* Each Pod may access only a few named objects. `create` works with resourceNames because the
       objects are created by server-side apply. */}}
{{- $release := .Release.Name }}
{{- $trust := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (printf "%s-trust" $release)) "verbs" (list "get" "watch") }}
{{- $roles := dict }}
{{- range $component := list "etcd" "kube-apiserver" }}
{{- $lease := dict "apiGroups" (list "coordination.k8s.io") "resources" (list "leases") "resourceNames" (list (printf "%s-restart-%s" $release $component)) "verbs" (list "get" "create" "update" "patch") }}
{{- $_ := set $roles $component (list $trust $lease) }}
{{- end }}
{{- $record := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (printf "%s-etcd-record" $release)) "verbs" (list "get" "create" "patch" "update") }}
{{- $set := dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list (printf "%s-etcd" $release)) "verbs" (list "get" "watch") }}
{{- $members := list }}
{{- range until (max 5 .Values.etcd.replicas | int) }}
{{- $members = append $members (printf "%s-etcd-%d" $release .) }}
{{- end }}
{{- $reads := dict "apiGroups" (list "") "resources" (list "pods") "resourceNames" $members "verbs" (list "get") }}
{{- $evictions := dict "apiGroups" (list "") "resources" (list "pods/eviction") "resourceNames" $members "verbs" (list "create") }}
{{- $_ := set $roles "etcd" (concat (get $roles "etcd") (list $record $set $reads $evictions)) }}
{{- $names := list }}
{{- range list "ca-cluster" "ca-etcd" "ca-etcd-peer" "ca-front-proxy" "ca-internal" "keys-service-account" "keys-encryption" "kubeconfig" }}
{{- $names = append $names (printf "%s-%s" $release .) }}
{{- end }}
{{- $secrets := dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" $names "verbs" (list "get" "create" "patch" "update") }}
{{- /* A change to the first key Secret triggers a check of all key Secrets. */}}
{{- $watched := dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" (list (printf "%s-ca-cluster" $release) (printf "%s-kubeconfig" $release)) "verbs" (list "watch") }}
{{- $bundles := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (printf "%s-trust" $release)) "verbs" (list "get" "create" "patch" "update" "watch") }}
{{- $anchor := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (printf "%s-anchor" $release)) "verbs" (list "get") }}
{{- $records := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (printf "%s-etcd-record" $release) (printf "%s-version-record" $release)) "verbs" (list "get" "update") }}
{{- /* Pods are read to authenticate callers, and listed to track a rotation. */}}
{{- $pods := dict "apiGroups" (list "") "resources" (list "pods") "verbs" (list "get" "list") }}
{{- $accounts := dict "apiGroups" (list "") "resources" (list "serviceaccounts") "resourceNames" (list (printf "%s-certificate-authority" $release) (printf "%s-etcd" $release) (printf "%s-kube-apiserver" $release) (printf "%s-cluster-bootstrap" $release)) "verbs" (list "get") }}
{{- $service := dict "apiGroups" (list "") "resources" (list "services") "resourceNames" (list (printf "%s-kube-apiserver" $release)) "verbs" (list "get" "watch") }}
{{- $_ := set $roles "certificate-authority" (list $secrets $watched $bundles $anchor $records $pods $accounts $service) }}
{{- $_ := set $roles "cluster-bootstrap" (list $trust $service) }}
{{- range $component, $rules := $roles }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $release }}-{{ $component }}
  labels:
    {{- include "etcd-and-api-server.labels" (list $ $component) | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $release }}-{{ $component }}
  labels:
    {{- include "etcd-and-api-server.labels" (list $ $component) | nindent 4 }}
rules:
  {{- toYaml $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $release }}-{{ $component }}
  labels:
    {{- include "etcd-and-api-server.labels" (list $ $component) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $release }}-{{ $component }}}
subjects: [{kind: ServiceAccount, name: {{ $release }}-{{ $component }}, namespace: {{ $.Release.Namespace | quote }}}]
{{- end }}
