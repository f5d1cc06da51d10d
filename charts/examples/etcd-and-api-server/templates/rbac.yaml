{{- /* The permissions of each component. Names get the release name as a prefix. `create` works
       with resourceNames because the objects are created by server-side apply. */}}
{{- define "etcd-and-api-server.permissions" }}
etcd:
  - {resource: configmaps, names: [trust], verbs: [get, watch]}
  - {resource: configmaps, names: [etcd-record], verbs: [get, create, patch, update]}
  - {resource: leases, group: coordination.k8s.io, names: [restart-etcd], verbs: [get, create, patch, update]}
  - {resource: statefulsets, group: apps, names: [etcd], verbs: [get, watch]}
  - {resource: pods, names: [etcd-0, etcd-1, etcd-2, etcd-3, etcd-4], verbs: [get, watch]}
  - {resource: pods, verbs: [list]}
  - {resource: pods/eviction, names: [etcd-0, etcd-1, etcd-2, etcd-3, etcd-4], verbs: [create]}
  - resource: persistentvolumeclaims
    prefix: data-
    names: [etcd-0, etcd-1, etcd-2, etcd-3, etcd-4]
    verbs: [get]
kube-apiserver:
  - {resource: configmaps, names: [trust], verbs: [get, watch]}
  - {resource: leases, group: coordination.k8s.io, names: [restart-kube-apiserver], verbs: [get, create, patch, update]}
cluster-bootstrap:
  - {resource: configmaps, names: [trust], verbs: [get, watch]}
  - {resource: services, names: [kube-apiserver], verbs: [get, watch]}
certificate-authority:
  # On OpenShift, changing an object's owner needs `delete`.
  - resource: secrets
    names:
      - ca-cluster
      - ca-etcd
      - ca-etcd-peer
      - ca-front-proxy
      - ca-internal
      - keys-service-account
      - keys-encryption
      - kubeconfig
    verbs: [get, create, delete, patch, update]
  # A change to the first key Secret triggers a check of all key Secrets.
  - {resource: secrets, names: [ca-cluster, kubeconfig], verbs: [watch]}
  - {resource: configmaps, names: [trust], verbs: [get, create, delete, patch, update, watch]}
  - {resource: configmaps, names: [anchor], verbs: [get]}
  - {resource: configmaps, names: [etcd-record, version-record], verbs: [get, delete, update]}
  - {resource: services, names: [kube-apiserver], verbs: [get, watch]}
  - {resource: endpointslices, group: discovery.k8s.io, verbs: [list, watch]}
  - {resource: serviceaccounts, names: [certificate-authority, etcd, kube-apiserver, cluster-bootstrap], verbs: [get]}
  # Pods are read to authenticate callers, and listed to track a rotation.
  - {resource: pods, verbs: [get, list]}
{{- end }}
{{- range $component, $rules := include "etcd-and-api-server.permissions" . | fromYaml }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}}
rules:
  {{- range $rules }}
  - apiGroups: [{{ .group | default "" | quote }}]
    resources: [{{ .resource }}]
    verbs: {{ toJson .verbs }}
    {{- $prefix := print (.prefix | default "") $.Release.Name }}
    {{- with .names }}
    resourceNames: [{{ range . }}{{ $prefix }}-{{ . }}, {{ end }}]
    {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace | quote }}}]
{{- end }}
