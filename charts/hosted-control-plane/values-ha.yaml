# A control plane that tolerates the loss of any one node. The replica counts are the defaults.
# The memory requests are higher, because a full node first evicts Pods that exceed their requests.
pods:
  # Require a component's replicas to be spread over nodes. Provide a node for each etcd member.
  # Without a spare node, the etcd member of a drained node is Pending until that node returns. With
  # local storage, a member always stays on the node that has its volume.
  spreadOverNodes: DoNotSchedule
etcd:
  replicas: 3
  resources:
    requests: {memory: 1Gi}
apiServer:
  replicas: 2
  resources:
    requests: {memory: 1Gi}
controllerManager:
  replicas: 2
  resources:
    requests: {memory: 512Mi}
scheduler:
  replicas: 2
  resources:
    requests: {memory: 192Mi}
konnectivity:
  replicas: 2
certificateAuthority:
  replicas: 2
clusterBootstrap:
  replicas: 1
