# What all control planes share. A change of this file reaches the tenants wave by wave.
# See docs/how-to/run-many-control-planes.md.

# The release of Pilothouse.
chart:
  repository: registry.example/team
  version: 0.1.0
  # For Flux: a pull Secret for the chart in the namespace flux-system. Empty for a public registry.
  pullSecret: registry

# Values of the chart hosted-control-plane. Copy the load balancer, OIDC, monitoring and the priority
# class from its values-starter.yaml.
values:
  # Both versions are required, so that a newer chart changes neither.
  kubernetesVersion: 1.37.2
  etcd:
    version: 3.7.5

# "argo-cd" or "flux". The files in setup/ set it.
tool: ""
