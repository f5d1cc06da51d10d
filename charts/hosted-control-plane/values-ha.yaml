# A control plane that tolerates the loss of any one node. The replica counts are the defaults.
pods:
  # Require a component's replicas to run on different nodes. Drained and failed nodes are not
  # counted, and each revision is spread separately, so neither blocks scheduling. A node without
  # free capacity can leave a Pod pending. With local storage, an etcd member stays on the node that
  # has its volume.
  spreadOverNodes: DoNotSchedule
etcd:
  replicas: 3
apiServer:
  replicas: 2
controllerManager:
  replicas: 2
scheduler:
  replicas: 2
konnectivity:
  replicas: 2
certificateAuthority:
  replicas: 2
clusterBootstrap:
  replicas: 1
