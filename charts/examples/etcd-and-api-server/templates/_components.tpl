{{/* What differs between the components. workloads.yaml turns each entry into a workload.
     `image` is the upstream image of a supervised component. */}}
{{- define "etcd-and-api-server.components" -}}
{{- $name := .Release.Name }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
{{- $network := printf "--set=network.serviceSubnets={%s}" .Values.serviceSubnet }}
# Holds the CA keys, and gives the other components all their certificates and keys.
certificate-authority:
  binary: certificate-authority
  uid: 10001
  port: 8443
  resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
  args:
    - --set=management.release={{ $name }}
    - --set=instance.podUID=$(POD_UID)
    - {{ $network }}
etcd:
  binary: etcd-supervisor
  image: {{ .Values.images.etcd }}
  replicas: {{ .Values.etcd.replicas }}
  storage: {{ .Values.etcd.storage }}
  uid: 10002
  port: 2379
  gracePeriod: 120
  resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 2Gi}}
  args:
    - --set=peers.etcd.statefulSet={{ $name }}-etcd
    - --set=peers.kube-apiserver.service={{ $name }}-kube-apiserver-peers.{{ $domain }}
    - --set=state.clusterRecord.object={{ $name }}-etcd-record
    - --set=etcd.quota={{ .Values.etcd.quota }}
    - --
    - /usr/local/bin/etcd
kube-apiserver:
  binary: apiserver-supervisor
  image: {{ .Values.images.apiServer }}
  replicas: {{ .Values.apiServer.replicas }}
  uid: 10003
  port: 6443
  # 15 s shutdown delay, 60 s to finish requests, 10 s to exit.
  gracePeriod: 85
  # The upstream binary has this file capability and cannot be executed without it.
  capability: NET_BIND_SERVICE
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 1Gi}}
  args:
    - --set=peers.kube-apiserver.single={{ eq (int .Values.apiServer.replicas) 1 }}
    - --set=peers.etcd.url=https://{{ $name }}-etcd.{{ $domain }}:2379
    - --set=peers.etcd.service={{ $name }}-etcd-peers.{{ $domain }}
    - {{ $network }}
    - --
    - /usr/local/bin/kube-apiserver
    # No controller creates default ServiceAccounts in this cluster.
    - --disable-admission-plugins=ServiceAccount
# Grants the admin kubeconfig its RBAC permissions in the hosted cluster.
cluster-bootstrap:
  binary: cluster-bootstrap
  uid: 10007
  resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
  args:
    - --set=peers.kube-apiserver.url=https://{{ $name }}-kube-apiserver.{{ $domain }}:6443
    - --set=peers.kube-apiserver.service={{ $name }}-kube-apiserver-peers.{{ $domain }}
    - --set=advertise.endpoints.service={{ $name }}-kube-apiserver
    - {{ $network }}
{{- end }}
