# Registry and tag of the Pilothouse images.
pilothouse:
  registry: localhost/pilothouse
  tag: 0.1.0
# Unmodified upstream images.
images:
  etcd: registry.k8s.io/etcd:3.7.5-0
  apiServer: registry.k8s.io/kube-apiserver:v1.37.2
pullPolicy: IfNotPresent
etcd:
  replicas: 1
  storage: 1Gi
  # Database size at which etcd rejects writes. Must be smaller than the volume.
  quota: 512Mi
apiServer:
  replicas: 1
serviceSubnet: 10.96.0.0/16
