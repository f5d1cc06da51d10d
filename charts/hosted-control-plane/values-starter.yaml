# What every install decides. Copy this file, edit it, and keep it in version control.
# Unedited, it gives a control plane without an external address and without a backup.

# Always set both versions. Otherwise, a newer chart upgrades Kubernetes and etcd.
kubernetesVersion: 1.37.2
etcd:
  version: 3.7.5
  storage:
    # Choose fast disks now: a change replaces the volumes. Empty means the default StorageClass.
    className: ""

# The address for nodes and users. See docs/how-to/expose-the-api.md.
apiServer:
  service:
    type: ClusterIP       # LoadBalancer makes the API reachable from outside
  externalAddresses: []   # your own DNS name, such as [demo.example.com]

# See docs/how-to/back-up.md.
backup:
  url: ""                 # such as s3://backups/demo?region=eu-west-1
  recipients: []          # the public key from age-keygen
  credentialsSecret: ""   # a Secret with the store's credentials

# For a private registry:
# global: {imagePullSecrets: [registry]}
