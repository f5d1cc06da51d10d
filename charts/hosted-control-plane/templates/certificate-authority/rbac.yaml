{{- /* The built-in `admin` role has all these permissions, so a namespace admin can install the chart.
       The certificate authority deletes only Pods. It has `delete` on the objects whose owner it changes, because
       OpenShift requires that (docs/design/management-cluster.md#portable-defaults). */}}
{{- $release := include "pilothouse.release" . }}
{{- $component := dict "root" $ "name" "certificate-authority" }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - {{ $release }}-ca-cluster
      - {{ $release }}-ca-etcd
      - {{ $release }}-ca-etcd-peer
      - {{ $release }}-ca-front-proxy
      - {{ $release }}-ca-internal
      - {{ $release }}-keys-service-account
      - {{ $release }}-keys-encryption
      - {{ $release }}-kubeconfig
    verbs: [get, create, delete, patch, update]
  # A change to the first key Secret triggers a check of all key Secrets.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $release }}-ca-cluster, {{ $release }}-kubeconfig]
    verbs: [watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-trust]
    verbs: [get, create, delete, patch, update, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-anchor, {{ $release }}-backup-check]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-etcd-record, {{ $release }}-version-record]
    verbs: [get, delete, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-settings-record]
    verbs: [get, create, delete, patch, update]
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames:
      {{- range $name := include "pilothouse.componentNames" "" | fromYamlArray }}
      - {{ $release }}-{{ $name }}
      {{- end }}
    verbs: [get]
  - apiGroups: [""]
    resources: [services]
    resourceNames: [{{ $release }}-kube-apiserver, {{ $release }}-konnectivity]
    verbs: [get, watch]
  # The supervisors get the addresses of new Pods from here, ahead of DNS. EndpointSlices have random names.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # Pods are read to authenticate callers, and listed to track a rotation.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list]
  {{- if not (include "pilothouse.hasExternalEtcd" .) }}
  # Outdated etcd Pods are replaced while etcd has no leader.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $release }}-etcd]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- range $ordinal := until 5 }}
      - {{ $release }}-etcd-{{ $ordinal }}
      {{- end }}
    verbs: [delete]
  # etcd's claims have the same owner as the keys, and are expanded while etcd has no leader. A Pod
  # stays if its claim is being deleted.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range $ordinal := until 5 }}
      - data-{{ $release }}-etcd-{{ $ordinal }}
      {{- end }}
    verbs: [get, delete, patch]
  {{- end }}
  {{- $konnectivityReplicas := .Values.konnectivity.enabled | ternary .Values.konnectivity.replicas 0 }}
  {{- $hasReplicas := or (include "pilothouse.hasSeveralApiServers" .) (gt (int $konnectivityReplicas) 1) }}
  {{- if and .Values.certificateAuthority.evictUnreachablePods .Values.podDisruptionBudgets $hasReplicas }}
  # Pods on a dead node are evicted. Their names are not known in advance.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  {{- end }}
  {{- if .Values.podMonitor.enabled }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $release }}-metrics-client]
    verbs: [get, create, delete, patch, update, watch]
  {{- end }}
  {{- $kubeconfigs := include "pilothouse.kubeconfigs" . | fromJson }}
  {{- if or $kubeconfigs .Values.clusterAPI.enabled }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      {{- range $name, $_ := $kubeconfigs }}
      - {{ $release }}-kubeconfig-{{ $name }}
      {{- end }}
      {{- if .Values.clusterAPI.enabled }}
      - {{ $release }}-ca
      {{- end }}
    verbs: [get, create, delete, patch, update, watch]
  {{- end }}
  {{- /* The source of the keys. A backup has the imported keys, so a restore ignores `import`. */}}
  {{- if .Values.restore.url }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ quote .Values.restore.identitySecret }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-restore]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $release }}-version-record]
    verbs: [create, patch]
  {{- else if .Values.import.secretName }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ quote .Values.import.secretName }}]
    verbs: [get]
  {{- end }}
