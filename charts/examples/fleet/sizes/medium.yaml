# The chart's values-ha.yaml. See docs/capacity.md#choose-a-size.
apiServer:
  replicas: 2
  resources:
    limits:
      memory: 12Gi
    requests:
      memory: 1Gi
certificateAuthority:
  replicas: 2
clusterBootstrap:
  replicas: 1
controllerManager:
  replicas: 2
  resources:
    limits:
      memory: 4Gi
    requests:
      memory: 512Mi
etcd:
  quota: 2Gi
  replicas: 3
  resources:
    limits:
      memory: 8Gi
    requests:
      memory: 1Gi
konnectivity:
  replicas: 2
  resources:
    limits:
      memory: 512Mi
pods:
  spreadOverNodes: DoNotSchedule
scheduler:
  replicas: 2
  resources:
    limits:
      memory: 2Gi
    requests:
      memory: 192Mi
