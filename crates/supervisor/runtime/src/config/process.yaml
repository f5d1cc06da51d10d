# The keys that the binaries accept in addition to the chart's values, with their defaults.
#
# The chart and `pilothouse up` fill them in for each process. `cargo xtask docs` builds
# docs/reference/configuration.md from the comments in this file.

instance:
  # -- Name of this instance. In a cluster, it must be the Pod's name. Defaults to the hostname.
  name: ""
  # -- IP addresses of this instance, such as the Pod's `status.podIPs`. An API server uses
  # the first one as its `--advertise-address`.
  addresses: []
  # -- UID of this Pod. If it is set, a supervisor reports rejected arguments as Events, and shows
  # them on `/statusz` for five minutes before it exits.
  podUID: ""
  ports:
    # -- Port of `/livez`, `/readyz`, `/startupz`, `/statusz` and `/metrics`.
    health: 8686
    # -- HTTPS port of a Kubernetes component or of the certificate authority. Defaults to the
    # component's standard port.
    secure:
    # -- Port of etcd's own health and metrics endpoints. It requires a client certificate.
    etcdHTTP: 2381
    # -- Port on which the supervisor of a hibernating API server accepts clients.
    wake: 6444
    # -- Port on which the supervisor of an API server accepts the proxies on nodes. Off by default.
    nodeProxy:
  # -- Directory for certificates, keys and generated files. In a Pod, use a memory-backed volume.
  runtimeDirectory: /run/pilothouse
  # -- Volume of an etcd member.
  dataDirectory: /var/lib/etcd
  # -- For etcd: the Pod's `/etc/hosts`, if it is writable. The supervisor adds the addresses of new members
  # to it, so that etcd does not wait for DNS.
  hostsFile: ""
  # -- File to which a supervisor writes the reason when it exits with an error.
  terminationMessagePath: /dev/termination-log

credentials:
  # -- File with the token that authenticates this instance to the certificate authority.
  tokenFile: /var/run/secrets/pilothouse/caller-token
  # -- Directories with certificates or keys that do not come from the certificate authority, by
  # name. For example, `{apiserver-serving: /tls/serving}`.
  files: {}
  # -- How long to keep trusting a CA after the files have replaced it in one step. All replicas must
  # get their files and restart within half of this time.
  caOverlap: 20m

# -- Addresses of the components, by component name, such as `etcd` or `kube-apiserver`.
peers: {}

# -- Whether the chart has chosen the version of this API server or etcd member, because the values name
# none. The supervisor then rejects a newer minor version than the cluster has run.
versionIsDefault: false

# -- What the values protect, as seconds or a boolean for each key. The certificate authority
# records it, and reports a reduction that has no consent.
protections: {}

# Each location is either `{path: PATH}`, or `{object: NAME}` for an object in the Pod's namespace.
state:
  # -- Directory or ConfigMap in which the certificate authority publishes its trust bundles.
  trust:
  # -- File or ConfigMap with the identity of the etcd cluster. It prevents a second bootstrap.
  # With `etcd.external`, it ties the control plane to its prefix.
  clusterRecord:
  # -- File or ConfigMap with the last version that all API servers have run. It prevents
  # downgrades and skipped versions.
  versionRecord:
  # -- File or ConfigMap with the values that the cluster depends on. A process does not start with
  # a change that would damage the cluster. The certificate authority creates the ConfigMap.
  settingsRecord:
  # -- Existing ConfigMap in which etcd-backup confirms that the store has no earlier backup with the name
  # of this control plane. The certificate authority waits for that before it creates keys.
  backupCheck:
  # -- Directory or Lease that lets only one replica at a time restart for new CAs or keys.
  # Without it, the replicas in `peers` agree on an order through `/statusz`.
  restartLock:
  authority:
    # -- Directory of the CA keys and shared keys, for a certificate authority outside a cluster.
    directory: ""
    # -- Directory with the token hashes of the instances that may request certificates.
    callersDirectory: ""
    # -- File with the sequence numbers that `pilothouse rotate` has requested.
    desiredKeysFile: ""
    # -- Admin kubeconfig that each stage of a CA rotation waits for.
    kubeconfig: ""

management:
  # -- Prefix of the objects that the certificate authority, cluster-bootstrap and a restore use.
  # At most 30 characters.
  release: ""
  # -- URL of the management cluster's API server. Defaults to the one in the Pod's environment.
  url: ""
  # -- Directory with the Pod's `token`, `ca.crt` and `namespace`.
  credentialsDirectory: /var/run/secrets/kubernetes.io/serviceaccount

advertise:
  endpoints:
    # -- IP addresses to publish as the endpoints of the `kubernetes` Service.
    addresses: []
    # -- DNS names whose addresses are published instead.
    names: []
    # -- Service whose load balancer address, or else cluster IP, is published instead. With `names`,
    # it is published with its own port until they first resolve.
    service: ""
    # -- Port of the endpoints.
    port: 6443
  join:
    # -- `HOST:PORT` at which nodes reach the API servers. Enables `kubeadm join` and the add-ons.
    address: ""
    # -- Service whose load balancer is the default address.
    service: ""
  konnectivity:
    # -- `HOST:PORT` at which agents reach the konnectivity servers. Enables the agents.
    address: ""
    # -- Service whose load balancer, or else cluster IP, is the default address.
    service: ""
  # -- `{address: HOST:PORT, nodeAddress: IP}`. Enables the proxies on nodes, which listen at
  # `nodeAddress` and connect to `address`. That must lead to `instance.ports.nodeProxy`.
  apiServerProxy:
  # -- Each `HOST:PORT` at which a shared router should lead to this control plane. cluster-bootstrap
  # warns if another server responds there.
  routes: []
  # -- Names and IP addresses of the control plane that no kubelet may get in a certificate.
  reservedNames: []

apiServer:
  # -- JSON file with the list `apiServer.jwtAuthenticators`. The supervisor reads it once.
  jwtAuthenticatorsFile: ""

backup:
  # -- Directory with one file per credential, named like the provider's environment variable.
  # Defaults to those variables, or to workload identity.
  credentialsDirectory: ""
  # -- PEM file with CA certificates of the store. The public CAs are always trusted.
  caFile: ""

restore:
  # -- File with the age identity that decrypts the backup.
  identityFile: ""
  # -- Like `backup.credentialsDirectory`.
  credentialsDirectory: ""
  # -- Like `backup.caFile`.
  caFile: ""
  # -- Make etcd wait for a backup or snapshot instead of bootstrapping an empty cluster.
  required: false
  expect:
    # -- Reject a snapshot that has no namespaces under this `--etcd-prefix`.
    etcdPrefix: ""
    # -- Reject a snapshot with a different first Service subnet.
    serviceSubnet: ""
    # -- Reject a snapshot with objects of any other KMS provider.
    kmsName: ""
    # -- Reject a snapshot in which the KMS provider has encrypted other resources than these and Secrets.
    kmsResources:
    # -- Reject an imported snapshot unless these chart values keep its kubeadm settings.
    # The certificate authority compares them with the settings record of a restored backup.
    values:

import:
  # -- For `pilothouse up`: directory with `ca.crt` and `ca.key`, such as `/etc/kubernetes/pki`.
  # `front-proxy-ca.crt`, `front-proxy-ca.key` and `sa.key` are used if they exist.
  directory: ""
  # -- For `pilothouse up`: etcd snapshot of the imported cluster. Requires `sa.key`.
  snapshotFile: ""
