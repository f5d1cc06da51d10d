# The chart's values-ha.yaml and values-large.yaml. See docs/capacity.md#choose-a-size.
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
---
apiServer:
  replicas: 3
  resources:
    limits:
      memory: 48Gi
    requests:
      cpu: "2"
      memory: 3Gi
controllerManager:
  resources:
    limits:
      memory: 16Gi
    requests:
      cpu: 500m
      memory: 2Gi
etcd:
  quota: 8Gi
  resources:
    limits:
      memory: 32Gi
    requests:
      cpu: "1"
      memory: 4Gi
  storage:
    size: 32Gi
scheduler:
  resources:
    limits:
      memory: 8Gi
    requests:
      cpu: 250m
      memory: 512Mi
