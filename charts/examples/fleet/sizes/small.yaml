# The chart's values-small.yaml. See docs/capacity.md#choose-a-size.
apiServer:
  extraEnv:
  - name: GOGC
    value: "25"
  - name: GOMAXPROCS
    value: "1"
  replicas: 1
  resources:
    limits:
      memory: 2Gi
    requests:
      cpu: 50m
      memory: 256Mi
  shutdown:
    watchGracePeriod: 5s
certificateAuthority:
  replicas: 1
clusterBootstrap:
  replicas: 1
controllerManager:
  extraEnv:
  - name: GOGC
    value: "25"
  - name: GOMAXPROCS
    value: "1"
  replicas: 1
  resources:
    limits:
      memory: 512Mi
    requests:
      cpu: 20m
      memory: 64Mi
etcd:
  extraEnv:
  - name: GOGC
    value: "25"
  - name: GOMAXPROCS
    value: "1"
  quota: 256Mi
  replicas: 1
  resources:
    limits:
      memory: 1Gi
    requests:
      cpu: 100m
      memory: 128Mi
  storage:
    size: 2Gi
konnectivity:
  replicas: 1
lowPower: true
podDisruptionBudgets: false
readinessProbePeriodSeconds: 5
scheduler:
  extraEnv:
  - name: GOGC
    value: "25"
  - name: GOMAXPROCS
    value: "1"
  replicas: 1
  resources:
    limits:
      memory: 256Mi
    requests:
      cpu: 10m
      memory: 48Mi
