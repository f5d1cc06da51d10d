# What images/trial adds to the chart's values-small.yaml.

# The components start one after another, so slow probes would add up.
readinessProbePeriodSeconds: 1
# The kind cluster has one node, which further etcd members would share.
etcd:
  pod: {spreadOverNodes: None}
apiServer:
  service: {type: NodePort, nodePort: 30443}
  certSANs: [127.0.0.1]
  # No load balancer has to notice that the API server stops.
  shutdown: {delay: 1s}
# The worker is a container, so it needs the settings that kind gives to its own nodes. Swap, the disk
# and the connection tracking table belong to the host.
nodes:
  kubeletConfiguration:
    cgroupRoot: /kubelet
    failSwapOn: false
    imageGCHighThresholdPercent: 100
    evictionHard: {nodefs.available: 0%, nodefs.inodesFree: 0%, imagefs.available: 0%}
addons:
  coreDNS: {replicas: 1}
  kubeProxy:
    configuration:
      conntrack: {maxPerCore: 0}
