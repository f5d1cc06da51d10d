# Settings to choose before you install. Keep one copy per control plane, in version control.
# Unedited, it gives a control plane without an external address and without a backup.

# Always set both versions. Otherwise, a newer chart upgrades Kubernetes and etcd.
kubernetesVersion: 1.37.2
etcd:
  version: 3.7.5
  storage:
    # Choose fast disks: a later change takes manual steps. Empty means the default StorageClass.
    className: ""

# The address for nodes and users. See docs/how-to/expose-the-api.md.
apiServer:
  service:
    type: ClusterIP       # LoadBalancer makes the API reachable from outside
  # Optional: your DNS name for the load balancer, such as [demo.example.com].
  # You can create its record after the install.
  externalAddresses: []

network:
  serviceSubnets: [10.96.0.0/16]   # cannot be changed later

# See docs/how-to/back-up.md. Keep the private key: you cannot restore without it.
backup:
  url: ""                 # such as s3://backups/demo?region=eu-west-1
  recipients: []          # the public key from age-keygen, such as [age1...]
  credentialsSecret: ""   # an existing Secret with the store's credentials

# For a private registry:
# global: {imagePullSecrets: [registry]}
