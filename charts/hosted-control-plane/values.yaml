# Default values for the hosted-control-plane chart.
#
# The "management cluster" is the cluster in which you install this chart. The "hosted cluster" is
# the cluster whose control plane this chart runs. Durations are written like 30s, 5m, 1h30m or 7d.
#
# You can change a value at any time, and undo that change, unless its description says otherwise.

# -- Values that Helm shares with parent charts. This chart uses `imageRegistry` and
# `imagePullSecrets`. `imageRegistry` replaces the registry host of every image and may include a
# path, for example `mirror.example.com/cache`. `imagePullSecrets` lists names of Secrets, or objects
# with a `name`, and is added to `images.pullSecrets`.
global: {imageRegistry: "", imagePullSecrets: []}

# -- Name of the control plane, used as the prefix of all object names. Must be a DNS label of at
# most 30 characters. Defaults to the release name.
# Cannot be changed later. A new name would be a new, empty control plane.
nameOverride: ""

# -- Additional labels for all objects and Pods that the chart renders. A change replaces the Pods.
# etcd's volume claims do not get them, because their template is immutable. Neither do the Secrets
# and other objects that the control plane creates while it runs.
commonLabels: {}

# -- Name of the hosted cluster in the controllers' `--cluster-name` and in kubeadm's configuration.
# Cloud providers name load balancers and routes by it, so it must be unique in your cloud account.
# Keep it when you move or restore the control plane. Defaults to the control plane's name and a
# hash of that name and the namespace.
# Changing it: Rejected while a cloud controller manager runs.
clusterName: ""

# -- Version of kube-apiserver, kube-controller-manager and kube-scheduler: 1.35.x to 1.38.x, or
# a pre-release such as 1.38.0-rc.0. Defaults to 1.37.2.
# Changing it: Raise it by one minor version at a time. You can go back only if you set
# `emulatedVersion` in the same change. If the value is empty and the default is a newer minor version,
# the change is rejected.
kubernetesVersion: ""

# -- Version whose APIs, features and storage formats the components keep, so that you can roll back
# a minor upgrade. Set it to your previous `kubernetesVersion`, such as 1.36.3, and clear it to finish
# the upgrade. Must be one minor version below `kubernetesVersion`. See docs/upgrade.md.
# Changing it: Clearing it finishes the upgrade.
emulatedVersion: ""

# -- Allow a `kubernetesVersion` that is newer than the tested ones. Try it on a cluster that you
# can lose first, because you cannot return to an older minor version.
allowUntestedKubernetes: false

# -- Your consent to changes that lose data or access, such as `[backup.retention=3d]`. Copy
# each entry from the message that rejected the change, and apply both together. An entry allows only
# that change, and only once. See docs/configure.md#accept-a-loss.
acceptedChanges: []

# -- Keep the cluster's state on uninstall, so that a reinstall under the same name reuses it.
# The state is etcd's volumes, the CA and key Secrets, and the ConfigMaps `<release>-*-record`.
# Reinstall with at least as many `etcd.replicas` as before, or etcd has no quorum. A backup always
# remains: see docs/backup.md#delete-a-backup.
# Changing it: Turning it off needs consent.
keepStateOnUninstall: true

# Image settings for all components. Each component's `image` can override the repository and tag.
images:
  # -- Registry and path prefix of the Pilothouse images. A released chart defaults to the registry
  # that it was released to. In the source tree, the default is the name of locally built images.
  pilothouse: localhost/pilothouse
  # -- Registry and path prefix of the upstream Kubernetes and etcd images.
  kubernetes: registry.k8s.io
  # -- Pull policy for all images.
  pullPolicy: IfNotPresent
  # -- Names of image pull Secrets.
  pullSecrets: []
  # -- Method that adds the Pilothouse supervisor binary to Pods that run upstream images.
  # `InitContainer` copies the binary into an emptyDir. `ImageVolume` mounts the supervisor image
  # read-only, starts faster, and also works if the kubelet's directory is mounted with `noexec`. It
  # requires Kubernetes 1.35 in the management cluster, and containerd 2.1 or CRI-O 1.33.
  supervisorDelivery: InitContainer

# Network settings of the hosted cluster.
network:
  # -- CIDRs for Service IPs: one, or one per IP family.
  # Cannot be changed later. The only allowed change is to add a second IP family.
  serviceSubnets: [10.96.0.0/16]
  # -- CIDRs from which each node gets its Pod CIDR. One must have the IP family of the first
  # Service subnet. An empty list disables Pod CIDR allocation.
  # Changing it: Must contain the Pod CIDRs of all nodes, or be empty.
  podSubnets: [10.244.0.0/16]
  # -- DNS domain of the hosted cluster.
  # Changing it: Rejected while the cluster has nodes.
  dnsDomain: cluster.local

# -- Feature gates for kube-apiserver, kube-controller-manager and kube-scheduler, for example
# `{ContextualLogging: true}`.
featureGates: {}

logging:
  # -- Log level of the Pilothouse processes: off, error, warn, info, debug or trace. You can add
  # levels for single Rust modules, for example `info,net::proxy=debug`.
  level: info
  # -- Log format of the Pilothouse processes: json or text.
  format: json

# Settings for all control plane Pods. The `helm test` Pod uses only the metadata and scheduling
# settings.
#
# Each component has a `pod` value with the same keys. Non-empty values there override the values
# here, and maps such as labels are merged. A component cannot unset a value that is set here.
pods:
  # -- Additional Pod labels.
  labels: {}
  # -- Additional Pod annotations.
  annotations: {}
  # -- Add the labels and annotations that keep Istio, Linkerd, Kuma and Consul from injecting a
  # sidecar or capturing traffic. The components already use mutual TLS, and need to reach Pods that
  # are not ready.
  excludeFromServiceMesh: true
  # -- Node selector for the Pods. The chart also requires Linux, and an architecture of the released
  # images unless you set `kubernetes.io/arch` here. To move a single etcd member away from the node or
  # zone of its volume, follow docs/capacity.md#move-the-only-member.
  nodeSelector: {}
  # -- Affinity rules for the Pods, in the format of a Pod spec.
  affinity: {}
  # -- Additional tolerations for the Pods, in the format of a Pod spec.
  tolerations: []
  # -- Priority class of the Pods. Use a higher priority than your ordinary workloads have.
  priorityClassName: ""
  # -- Policy for spreading a component's replicas across nodes: `ScheduleAnyway` (preferred),
  # `DoNotSchedule` (required) or `None`. With `DoNotSchedule`, provide a node for each etcd member,
  # and two nodes for any other component with several replicas.
  spreadOverNodes: ScheduleAnyway
  # -- Policy for spreading a component's replicas across zones: `ScheduleAnyway` (preferred),
  # `DoNotSchedule` (required) or `None`.
  spreadOverZones: ScheduleAnyway
  # -- Runtime class of the Pods. With a class, no Pod mounts a `subPath`, and etcd's members find
  # each other through DNS alone. Set it also if Kata Containers is the default runtime.
  runtimeClassName: ""
  # -- Additional volumes, in the format of a Pod spec.
  volumes: []
  # -- Additional volume mounts for the main container.
  volumeMounts: []
  # -- Additional init containers. Set `restartPolicy: Always` for a sidecar that keeps running
  # until the main container has shut down.
  initContainers: []

# -- Leave the Pods' user ID, group ID and `fsGroup` to the platform, as OpenShift's `restricted-v2`
# requires. The Pods do not start unless the platform assigns a user ID and an `fsGroup`.
# Cannot be changed later. Another user ID cannot use etcd's data.
platformAssignedIDs: false

# -- Annotations for all ServiceAccounts.
serviceAccountAnnotations: {}

# -- Time that a Pod stays on a not-ready or unreachable node before it is evicted. Does not apply
# to etcd.
nodeFailureToleration: 30s

# -- Stop all Pods, and keep the Services, keys and volumes. The API is unavailable meanwhile. See
# docs/capacity.md#pause.
paused: false

# -- Use less CPU while idle, and notice failures later. A component with several replicas keeps its
# fast failover. See docs/capacity.md#use-less-cpu-and-memory.
lowPower: false

# -- Period of the readiness probes. API servers are probed every second, unless there is only one,
# with `lowPower` and hibernation. A longer period saves CPU time on the nodes, but Services, rollouts
# and disruption budgets learn of a change later. Use 1 if a component has several replicas.
# Controllers, cluster-bootstrap, konnectivity and the certificate authority use at least 3 seconds.
readinessProbePeriodSeconds: 1

# -- IP family policy of the chart's Services. Defaults to the management cluster's default.
ipFamilyPolicy: ""

# -- Address that the components listen on. The default accepts IPv4 and IPv6. `::` does too, but
# fails in Pods without IPv6.
listenAddress: 0.0.0.0

etcd:
  # -- Number of etcd members: 1, 3 or 5. Three members tolerate one failure, and five tolerate two.
  # Changing it: To scale down, a majority of the remaining members must be ready.
  replicas: 3
  # Use an existing etcd cluster instead of running one. See docs/external-datastore.md.
  external:
    # -- Client URLs of the members, each as `https://HOST:PORT`. Setting them turns external etcd on.
    # Changing it: Must lead to the same data. A release cannot switch between its own and an external
    # etcd.
    endpoints: []
    # -- Prefix of this control plane's keys, such as `/tenant-a`. Defaults to `/registry`. With any
    # other prefix, the API servers do not compact etcd.
    # Cannot be changed later. The data would not move.
    prefix: ""
    # -- Secret with the client certificate: `tls.crt`, `tls.key` and `ca.crt`.
    secretName: ""
  # -- Version of etcd: 3.6.x or 3.7.x. Defaults to 3.7.5.
  # Changing it: To return to an older minor version, follow docs/upgrade.md#downgrade-etcd. If the
  # value is empty and the default is a newer minor version, the change is rejected.
  version: ""
  image:
    # -- Image repository. Defaults to the component's image in the registry set under `images`.
    repository: ""
    # -- Image tag. Defaults to the component's version, and must not name another version.
    tag: ""
    # -- Image digest (`sha256:...`). Takes precedence over the tag. Also set `etcd.version` or
    # `kubernetesVersion` to the version in the image.
    digest: ""
  # -- Override the image of the etcd supervisor.
  supervisorImage: {repository: "", tag: "", digest: ""}
  storage:
    # -- Size of each member's volume.
    # Changing it: Volumes grow, and never shrink. A class without expansion needs consent. See
    # docs/capacity.md#change-etcds-volumes.
    size: 10Gi
    # -- Storage class of the volumes. Defaults to the management cluster's default class.
    # Changing it: Needs consent and three members. See docs/capacity.md#change-etcds-volumes.
    className: ""
  # -- Database size at which etcd rejects writes. At most 80% of `etcd.storage.size`, and at least
  # 400Mi less than that size. Stay below 40% of the volume to leave space for defragmenting a full
  # database.
  # Changing it: Must stay above the size of the database.
  quota: 1Gi
  # etcd's database file only shrinks when it is defragmented. Members are defragmented one at a
  # time, the leader last.
  defragmentation:
    # -- Defragment automatically before the database reaches its quota. A database that has reached
    # its quota is defragmented even if this is false.
    enabled: true
    # -- Minimum percentage of the database file that must be reclaimable to trigger
    # defragmentation. When the file reaches 80% of the quota, 10% is enough.
    minFreePercent: 50
    # -- Minimum reclaimable space that triggers defragmentation. Ignored near the quota.
    minFreeBytes: 100Mi
    # -- Time that all members must be healthy before the next member is defragmented. At least 6s.
    settleTime: 30s
  # -- Time that a new member must stay healthy before a rolling update evicts the next Pod. A crash
  # within this time stops the update. At least 8s. With a runtime class, the update also waits
  # for DNS caches of up to 30s. For a longer cache, set this to half its time.
  updateSettleTime: 8s
  # -- Update a single member only after a Job has started an empty etcd with the new settings. The Job
  # needs room for a second etcd Pod for some seconds.
  preflight: true
  # -- Time after which a member gets a new volume if no node can reach its old one. The leader deletes
  # the claim, provided that the other members have a quorum. `0s` never deletes a claim. Set a time such
  # as `5m` only for local disks: a zonal volume looks the same while its zone has no node.
  # `spreadOverZones: DoNotSchedule` always keeps the claim.
  lostVolumeTimeout: 0s
  # Override when the supervisor restarts its child or exits. The defaults depend on the component.
  supervision:
    # -- Time that the liveness probe may keep failing before the child is restarted.
    livenessTimeout: ""
    # -- Time that a new child has to pass its first liveness probe.
    startupTimeout: ""
    # -- Number of crashes within `crashWindow` after which the supervisor exits.
    maxCrashes:
    # -- Period over which crashes are counted.
    crashWindow: ""
  # -- Port on which etcd serves its metrics over plain HTTP. The port exposes no stored data. 0
  # disables it. Defaults to 2382 if `podMonitor.enabled` is true, and to 0 otherwise.
  metricsPort:
  # -- Termination grace period of etcd Pods, at least 45 seconds. Stopping etcd takes up to 35
  # seconds. If stopping would break quorum, the member first waits for up to the rest of the
  # period.
  terminationGracePeriodSeconds: 120
  # -- Resources of the etcd container. The memory limit should be four
  # times `etcd.quota`. GOMEMLIMIT is set to 90% of the limit. In all `resources`, an empty string
  # removes a default, as in `limits: {memory: ""}`. See docs/capacity.md#choose-a-size.
  resources:
    requests: {cpu: 100m, memory: 192Mi}
    limits: {memory: 4Gi}
  # -- Additional arguments for etcd, each written as `--flag=value`.
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override `pods` settings for etcd.
  pod: {}

apiServer:
  # -- Number of kube-apiserver replicas, unless `apiServer.autoscaled` is true.
  replicas: 2
  # -- Leave the number of replicas to an autoscaler, which must keep 2 or more. See
  # docs/capacity.md#autoscale.
  autoscaled: false
  # -- Override the kube-apiserver image.
  image: {repository: "", tag: "", digest: ""}
  # -- Override the image of the kube-apiserver supervisor.
  supervisorImage: {repository: "", tag: "", digest: ""}
  service:
    # -- Type of the Service that exposes the API servers: ClusterIP, NodePort or LoadBalancer.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    type: ClusterIP
    # -- Port of the Service and of its load balancer.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    port: 6443
    # -- Allow a LoadBalancer Service with port 6443 on k3s, whose own API has that port. Set this only
    # if another load balancer, such as MetalLB, has replaced ServiceLB.
    allowK3sAPIPort: false
    # -- Additional labels for the Service.
    labels: {}
    # -- IP families of the Service, for example `[IPv6, IPv4]`. Defaults to the management cluster's
    # default.
    # Changing it: Kubernetes rejects a change of the first entry.
    ipFamilies: []
    # -- Additional ports of the Service, in the format of a Service spec, for example for a sidecar.
    # They accept the same clients as the API.
    additionalPorts: []
    # -- Annotations for the Service, for example to configure a load balancer.
    # Changing it: Removing all entries needs consent.
    annotations: {}
    # -- Load balancer class. Requires type LoadBalancer.
    # Changing it: Kubernetes rejects a change while the Service has a load balancer.
    loadBalancerClass: ""
    # -- Client CIDRs that the load balancer allows. Required for type LoadBalancer. `[0.0.0.0/0]` allows
    # all IPv4 clients, and `::/0` all IPv6 clients.
    loadBalancerSourceRanges: []
    # -- Node port of the Service. Required for type NodePort. For type LoadBalancer, 0 lets
    # Kubernetes choose a port.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    nodePort: 0
    # -- External traffic policy of the Service: Cluster or Local. Local preserves client IPs.
    # Defaults to the Kubernetes default.
    externalTrafficPolicy: ""
  # -- Host names or IPs that external clients use to reach the API servers, each with an optional
  # `:port`. Required for type NodePort, a TLSRoute and an Ingress. Defaults to the load balancer's address, or to
  # the Service's DNS name if there is no load balancer. All entries are added to the serving
  # certificates. The kubeconfig uses the first entry. The port defaults to 443 with a
  # TLSRoute or Ingress, and otherwise to the Service's node port or port.
  # Changing it: Rejected if a node would lose the API address that it uses.
  externalAddresses: []
  # -- IPs or host names that become the endpoints of the hosted cluster's `kubernetes` Service, each
  # with an optional `:port` that defaults to the Service's node port or port. They must lead to the
  # API servers without routing by host name. Defaults to the IPs in `externalAddresses`, then to its
  # host names, then to the Service's address. IPs with another port than the first IP are skipped.
  # With a TLSRoute or Ingress, Pods need this value, `addons.apiServerProxy` or a Service of type
  # LoadBalancer. They use the first of these that is set.
  endpointAddresses: []
  # Expose the host names in `externalAddresses` through a Gateway. See docs/nodes.md#expose-the-api.
  tlsRoute:
    # -- Create Gateway API TLSRoutes for the API servers and for konnectivity.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    enabled: false
    # -- Gateways with a TLS listener in Passthrough mode, in the format of a route's `parentRefs`.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    parentRefs: []
    # -- Additional labels for the TLSRoutes.
    labels: {}
    # -- Annotations for the TLSRoutes.
    annotations: {}
  # Expose the host names in `externalAddresses` through an Ingress controller that passes TLS through.
  ingress:
    # -- Create Ingresses for the API servers and for konnectivity.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    enabled: false
    # -- Ingress class. Defaults to the management cluster's default class.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    className: ""
    # -- Additional labels for the Ingresses.
    labels: {}
    # -- Annotations for the Ingresses. They must make your controller pass TLS through. An empty
    # string removes the default annotation.
    annotations: {nginx.ingress.kubernetes.io/ssl-passthrough: "true"}
  # -- Destinations that the API servers dial directly instead of through konnectivity, each as
  # `HOST:PORT` with the host written as in its URL. List your audit, authentication and authorization
  # webhooks and your tracing collector. A tenant's webhooks can reach these destinations too. JWT
  # issuers need no entry.
  directEgress: []
  # -- Additional host names and IPs for the API servers' serving certificates. A name can be a
  # wildcard such as `*.example.com`.
  # Changing it: Rejected if a node would lose the API address that it uses.
  certSANs: []
  # -- Accepted issuers of ServiceAccount tokens. New tokens use the first issuer. Its discovery
  # document names `<issuer>/openid/v1/jwks` as `jwks_uri`, unless `extraArgs` has
  # `--service-account-jwks-uri`.
  # Changing it: Keep the current first issuer in the list. To replace it, put the new issuer first, and
  # remove the old one 25 hours later.
  serviceAccountIssuers: [https://kubernetes.default.svc]
  # -- Let anyone read `/.well-known/openid-configuration` and `/openid/v1/jwks`, so that external
  # systems can verify ServiceAccount tokens. Both documents hold only public data.
  anonymousIssuerDiscovery: false
  # -- Concurrency shares of the two priority levels that limit the list requests of ServiceAccounts
  # and of users. One share admits about 2.5 small lists at once. 0 turns the limit off. With a limit,
  # a slow webhook or aggregated API can block other clients' lists. See
  # docs/configure.md#limit-concurrent-lists.
  listConcurrencyShares: 0
  # Encryption of objects in etcd. See docs/configure.md#encrypt-more-resources.
  encryption:
    # -- Resources to encrypt in addition to Secrets, each written as `resource` or `resource.group`,
    # for example `configmaps`.
    # Changing it: With a KMS plugin, change it only in the mode `DecryptOnly`. Rotate the encryption
    # key in a later change. Removing all entries needs consent.
    resources: []
    kms:
      # -- Use of a KMS v2 plugin: `Disabled`, `DecryptOnly` or `Encrypt`. Run the plugin as a
      # sidecar in `apiServer.pod.initContainers`, with the volume `kms` mounted at `/run/kms`.
      # Changing it: Change it one step at a time. `Disabled` is rejected while an object needs the
      # plugin.
      mode: Disabled
      # -- Name of the provider. It is stored with each object.
      # Changing it: Rejected while an object needs the plugin.
      name: kms
      # -- Path of the plugin's Unix socket.
      socket: /run/kms/kms.sock
      # -- Timeout for each request to the plugin.
      timeout: 3s
  # -- JWT (OIDC) authenticators, in the format of the `jwt` list of an AuthenticationConfiguration.
  # A change replaces the API servers' Pods. If kube-apiserver rejects the list, the old Pods stay.
  jwtAuthenticators: []
  audit:
    # -- Write an audit log to the API servers' stdout.
    # Changing it: Turning it off needs consent.
    enabled: false
    # -- Rules of the audit policy (audit.k8s.io/v1). The default logs the metadata of all requests
    # except probes and Lease renewals. See docs/configure.md#write-an-audit-log.
    rules:
      - {level: None, nonResourceURLs: [/healthz*, /livez*, /readyz*, /version]}
      - {level: None, users: ["pilothouse:apiserver-supervisor"], nonResourceURLs: [
          /metrics, /debug/api_priority_and_fairness/*]}
      - {level: None, users: ["pilothouse:apiserver-supervisor"], verbs: [get], resources: [
          {group: "", resources: [configmaps], resourceNames: [extension-apiserver-authentication]}]}
      - {level: None, users: ["system:kube-controller-manager", "system:kube-scheduler"], verbs: [update], resources: [
          {group: coordination.k8s.io, resources: [leases]}]}
      - {level: Metadata, verbs: [update], resources: [
          {group: coordination.k8s.io, resources: [leases], resourceNames: [kube-controller-manager, kube-scheduler]}]}
      - {level: None, verbs: [get, update], resources: [{group: coordination.k8s.io, resources: [leases]}]}
      - {level: Metadata}
    # -- Request stages that are never logged.
    omitStages: [RequestReceived]
  shutdown:
    # -- Time that an API server keeps accepting requests after SIGTERM, so that load balancers and
    # kube-proxy can remove it first. Defaults to 8s for Service type ClusterIP, to 15s if that
    # has `externalAddresses`, and to 30s for the other types.
    delay: ""
    # -- Longest time to spend closing open watches. Closing them usually takes less than a second.
    watchGracePeriod: 25s
    # -- After `shutdown.delay`, answer new requests with 429 and Retry-After instead of rejecting
    # the connection.
    sendRetryAfter: false
  # -- Minimum time before a crashed API server is restarted. The delay lets the Service
  # remove the Pod from its endpoints, because a starting API server answers 403 until its caches
  # are filled. Defaults to 2s, or to 0s if there is only one replica.
  minRestartDelay: ""
  # -- Termination grace period of API server Pods. Defaults to the time that a shutdown needs:
  # `shutdown.delay` + max(60s, `shutdown.watchGracePeriod`) + 10s.
  terminationGracePeriodSeconds:
  # -- Fraction of requests, from 0 to 0.02, after which the API server asks the client to
  # reconnect. This rebalances clients across replicas. Ignored if there is only one replica.
  goawayChance: 0.001
  # -- Resources of the kube-apiserver container. The memory limit must grow with the stored
  # objects. GOMEMLIMIT is set to 90% of the limit.
  resources:
    requests: {cpu: 250m, memory: 768Mi}
    limits: {memory: 4Gi}
  # -- Additional arguments for kube-apiserver, each written as `--flag=value`. Tenants can read them
  # at `/flagz`, so do not include credentials.
  # Changing it: `--etcd-prefix` is fixed, and so are the resources in `--etcd-servers-overrides`,
  # except Events. `--api-audiences` must keep one audience.
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override when kube-apiserver is restarted. See `etcd.supervision`.
  supervision: {livenessTimeout: "", startupTimeout: "", maxCrashes: null, crashWindow: ""}
  # -- Override `pods` settings for kube-apiserver.
  pod: {}

controllerManager:
  # -- Number of kube-controller-manager replicas. One replica is elected leader.
  replicas: 2
  # -- Override the kube-controller-manager image.
  image: {repository: "", tag: "", digest: ""}
  # -- Override the image of the kube-controller-manager supervisor.
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- Resources of the kube-controller-manager container. The memory limit must grow with the
  # stored objects. GOMEMLIMIT is set to 90% of the limit.
  resources:
    requests: {cpu: 100m, memory: 224Mi}
    limits: {memory: 1Gi}
  # -- Additional arguments for kube-controller-manager, each written as `--flag=value`.
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override when kube-controller-manager is restarted. See `etcd.supervision`.
  supervision: {livenessTimeout: "", startupTimeout: "", maxCrashes: null, crashWindow: ""}
  # -- Override `pods` settings for kube-controller-manager.
  pod: {}

scheduler:
  # -- Number of kube-scheduler replicas. One replica is elected leader.
  replicas: 2
  # -- Override the kube-scheduler image.
  image: {repository: "", tag: "", digest: ""}
  # -- Override the image of the kube-scheduler supervisor.
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- Resources of the kube-scheduler container. The memory limit must grow with the number of
  # Pods. GOMEMLIMIT is set to 90% of the limit.
  resources:
    requests: {cpu: 50m, memory: 176Mi}
    limits: {memory: 512Mi}
  # -- Additional arguments for kube-scheduler, each written as `--flag=value`. The supervisor completes a
  # `--config` file: it sets the kubeconfig, and adds the rate limits and `delayCacheUntilActive: true`
  # unless the file has them.
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override when kube-scheduler is restarted. See `etcd.supervision`.
  supervision: {livenessTimeout: "", startupTimeout: "", maxCrashes: null, crashWindow: ""}
  # -- Override `pods` settings for kube-scheduler.
  pod: {}

cloudControllerManager:
  # -- Run a cloud controller manager. Pass your cloud provider's configuration with `pod.volumes`,
  # `pod.volumeMounts` and `extraArgs`.
  enabled: false
  # -- Number of cloud-controller-manager replicas. One replica is elected leader.
  replicas: 2
  # -- Image of your cloud provider's controller manager, which must be built on
  # k8s.io/cloud-provider. Requires a repository, and a tag or digest.
  image: {repository: "", tag: "", digest: ""}
  # -- Path of the binary in the image, for example `/bin/cloud-controller-manager`. Required.
  command: ""
  # -- ServiceAccounts in the hosted cluster's `kube-system` that your provider's own code uses with
  # `--use-service-account-credentials`. The controller may request their tokens, and they get its
  # ClusterRole. The defaults are those of AWS and Azure.
  serviceAccounts: [aws-cloud-provider, tagging-controller, azure-cloud-provider]
  # -- Override the image of the cloud-controller-manager supervisor.
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- Resources of the cloud-controller-manager container. GOMEMLIMIT is set
  # to 90% of the memory limit.
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 512Mi}
  # -- Additional arguments for cloud-controller-manager, each written as `--flag=value`.
  # Changing it: `--cluster-name` is fixed. Other flags are safe.
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override when cloud-controller-manager is restarted. See `etcd.supervision`.
  supervision: {livenessTimeout: "", startupTimeout: "", maxCrashes: null, crashWindow: ""}
  # -- Override `pods` settings for cloud-controller-manager.
  pod: {}

# API servers reach kubelets, Pods and webhooks through konnectivity: agents on the nodes keep tunnels
# open to these servers. See docs/how-it-works.md#how-api-servers-reach-the-nodes.
konnectivity:
  # -- Send the API servers' outgoing connections through the hosted cluster's nodes. If false, the API
  # servers need a route to the nodes and Pods, and the hosted cluster's administrators can make the
  # API servers connect to any address in the management network.
  # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
  enabled: true
  # -- Number of konnectivity servers. Each agent connects to all of them.
  replicas: 2
  # -- Version of the konnectivity server. Must be 0.36.0 or newer.
  # Kubernetes 1.37.2 names the default image in `cluster/gce/manifests/konnectivity-server.yaml`.
  version: 0.36.0
  # -- Override the konnectivity server image.
  image: {repository: "", tag: "", digest: ""}
  # -- Override the image of the konnectivity supervisor.
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- Host name or IP at which agents reach the servers, with an optional `:port`. With a TLSRoute or
  # Ingress, use a host name that differs from the API's. For type NodePort, it defaults to the
  # API's first endpoint address or external address. Otherwise it defaults to the Service's load
  # balancer or cluster IP.
  # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
  externalAddress: ""
  service:
    # -- Type of the Service for agents. Defaults to ClusterIP with a TLSRoute or Ingress, and
    # otherwise to `apiServer.service.type`. If it is empty, agents share the API's load balancer
    # where that is possible. See docs/nodes.md#expose-the-api.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    type: ""
    # -- Port of the Service and of its load balancer.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    port: 8132
    # -- Node port of the Service. For type NodePort, 0 selects the port after
    # `apiServer.service.nodePort`, such as 30444 after 30443. For type LoadBalancer, 0 lets
    # Kubernetes choose a port.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    nodePort: 0
    # -- Additional labels for the Service.
    labels: {}
    # -- Annotations for the Service. A second load balancer needs an entry for each annotation of the
    # API's, and `""` leaves one out. It must not use source IP affinity.
    # Changing it: Removing all entries needs consent.
    annotations: {}
    # -- Load balancer class. Defaults to that of the API servers.
    # Changing it: Kubernetes rejects a change while the Service has a load balancer.
    loadBalancerClass: ""
    # -- Client CIDRs that the load balancer allows. Defaults to those of the API's load balancer, and is
    # required if there is none.
    loadBalancerSourceRanges: []
  # -- Resources of the konnectivity container. GOMEMLIMIT is set to 90% of the
  # memory limit.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}
  # -- Additional arguments for the konnectivity server, each written as `--flag=value`.
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override when konnectivity is restarted. See `etcd.supervision`.
  supervision: {livenessTimeout: "", startupTimeout: "", maxCrashes: null, crashWindow: ""}
  # -- Override `pods` settings for konnectivity.
  pod: {}

# The certificate-authority holds the CA keys and issues all certificates. New Pods cannot start
# without it. Running Pods keep working for at least one day while it is down.
certificateAuthority:
  # -- Number of certificate-authority replicas. All replicas issue certificates.
  replicas: 2
  # -- Evict API server and konnectivity Pods within seconds if their node is dead, while another
  # replica works. This lets the certificate authority evict any Pod in the namespace. It applies only
  # with `podDisruptionBudgets`, which keep the last replica.
  evictUnreachablePods: true
  # -- Override the certificate-authority image.
  image: {repository: "", tag: "", digest: ""}
  # -- Override certificate lifetimes by profile (type of certificate), for example `etcd-server:
  # 72h`. Intended for tests. The minimum is 10s, or 12m for client certificates that client-go
  # reloads.
  lifetimes: {}
  # -- Algorithm that signs ServiceAccount tokens: ES256 or RS256. Some clouds' workload identity
  # requires RS256. To change it in a running cluster, also increase `rotation.serviceAccountKey`.
  # Defaults to the algorithm of the current key, and to ES256 for a new cluster.
  serviceAccountAlgorithm: ""
  # Rotate keys and CAs without downtime. See docs/access-and-keys.md#rotate-keys.
  rotation:
    # -- Sequence number of the key that signs ServiceAccount tokens. Increase it by one to rotate
    # the key.
    # Changing it: A lower number has no effect.
    serviceAccountKey: 1
    # -- Time that a new ServiceAccount key is published before it signs tokens. This lets external
    # verifiers refresh their copy of `/openid/v1/jwks`. Defaults to 2h if you use a custom issuer,
    # and to 0s otherwise. You can change it during a rotation.
    # Changing it: A shorter time can advance a running rotation.
    serviceAccountKeyNotice: ""
    # -- Time that the old ServiceAccount key stays trusted after it stops signing. Set it to at
    # least the lifetime of your tokens. The kubelet renews a Pod's token within 24 hours.
    # Changing it: A shorter time can finish a running rotation.
    serviceAccountKeyOverlap: 25h
    # -- Sequence number of the key that encrypts Secrets in etcd. Increase it by one to rotate the
    # key and re-encrypt all Secrets.
    # Changing it: A lower number has no effect.
    encryptionKey: 1
    # -- Minimum time that a retired encryption key still decrypts, so that earlier snapshots of etcd
    # stay usable. The first rotation that ends after this time deletes the key. Defaults to 30d with
    # an external etcd, and to 0s otherwise.
    # Changing it: A shorter time lets the next rotation delete more keys, and needs consent.
    encryptionKeyRetention: ""
    # -- Sequence number of the CAs: cluster, etcd, etcd peer, front proxy and internal. Increase it by
    # one to rotate all five. You must update external kubeconfigs and nodes during
    # `certificateAuthorityOverlap`.
    # Changing it: A lower number has no effect.
    certificateAuthorities: 1
    # -- Time for you to update external clients during a CA rotation. The rotation waits this long
    # twice: before the new CAs start signing, and before the old CAs are removed. You can change it
    # during a rotation.
    # Changing it: A shorter time can finish a running rotation.
    certificateAuthorityOverlap: 7d
    # -- Sequence number of the admin kubeconfig. Increase it to revoke all earlier admin
    # kubeconfigs within seconds.
    # Changing it: A lower number has no effect.
    adminKubeconfig: 1
  tokenReview:
    # -- Verify the tokens of the control plane's Pods with a TokenReview. Enable this if the
    # management cluster's published keys cannot verify its ServiceAccount tokens.
    enabled: false
    # -- Create the ClusterRole and ClusterRoleBinding that allow TokenReviews. Set this to false if
    # you may not create them, and ask an administrator of the management cluster to do so.
    createClusterRole: true
  # -- Resources of the certificate-authority container.
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override `pods` settings for certificate-authority.
  pod: {}

# cluster-bootstrap maintains required objects in the hosted cluster, such as RBAC roles and the
# endpoints of the `kubernetes` Service.
clusterBootstrap:
  # -- Number of cluster-bootstrap replicas.
  replicas: 1
  # -- Override the cluster-bootstrap image.
  image: {repository: "", tag: "", digest: ""}
  # -- Resources of the cluster-bootstrap container.
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}
  # -- Additional environment variables, in the format of a container spec.
  extraEnv: []
  # -- Override `pods` settings for cluster-bootstrap.
  pod: {}

# Settings for the hosted cluster's nodes. See docs/nodes.md.
nodes:
  # -- Address at which nodes reach the API servers, as `HOST:PORT`. The host must be in
  # `apiServer.externalAddresses` or `apiServer.certSANs`. Defaults to the address in the kubeconfig.
  # Changing it: A node keeps the address with which it joined, so the values must still serve that
  # address.
  joinAddress: ""
  # -- Fields of the KubeletConfiguration that kubeadm installs, for example `{maxPods: 200}`. To
  # apply a change, run `kubeadm upgrade node` on each node.
  kubeletConfiguration: {}
  servingCertificates:
    # -- Approve a kubelet's serving certificate if it has only the node's own names and addresses.
    # `kubectl logs` and `kubectl exec` need this certificate.
    approve: true
    # -- Approve only IP addresses in these ranges. An empty list allows all addresses.
    # Changing it: Removing all entries needs consent.
    allowedCIDRs: []
    # -- Approve only DNS names in these domains, for example `nodes.example.com`. A node name
    # without dots is always allowed. An empty list allows all names.
    # Changing it: Removing all entries needs consent.
    allowedDNSSuffixes: []
  # -- Make a CA rotation wait until every node has the new CA. If false, the rotation does not
  # wait, and nodes that still use the old CA lose access.
  # Changing it: `false` can finish a running CA rotation.
  delayCARotation: true
  # -- Longest time to keep Nodes ready while most of them send no heartbeats and the API's address
  # fails, so that their Pods keep serving. `0s` turns the guard off.
  outageGuard: 30m

# Add-ons that run on the hosted cluster's nodes. Disabling an add-on deletes its objects.
addons:
  # -- Names of image pull Secrets in the hosted cluster's `kube-system` namespace. Defaults to the
  # names in `global.imagePullSecrets`. You must create the Secrets there yourself.
  imagePullSecrets: []
  coreDNS:
    # -- Run CoreDNS.
    enabled: true
    # -- Override the CoreDNS image. The default tag is v1.14.6.
    image: {repository: "", tag: "", digest: ""}
    # -- Resources of the container.
    resources:
      requests: {cpu: 100m, memory: 70Mi}
      limits: {memory: 170Mi}
    # -- Number of CoreDNS replicas. If not set, there are 2, and the tenant or an autoscaler can
    # change that.
    replicas:
    # Where the Pods run. A value replaces the default and any edits. If it is empty, edits to the
    # field in the hosted cluster are kept.
    pod:
      # -- Node selector. Defaults to Linux nodes.
      nodeSelector: {}
      # -- Tolerations, in the format of a Pod spec.
      tolerations: []
      # -- Affinity, in the format of a Pod spec.
      affinity: {}
    # -- Corefile that replaces the default and any edits. If empty, edits to the ConfigMap
    # `kube-system/coredns` are kept.
    corefile: ""
  kubeProxy:
    # -- Run kube-proxy. Disable it if your network plugin replaces kube-proxy.
    enabled: true
    # -- Override the kube-proxy image. The default tag is the version that all API servers run.
    image: {repository: "", tag: "", digest: ""}
    # -- Resources of the container.
    resources:
      requests: {cpu: 50m, memory: 64Mi}
    # -- Fields of the KubeProxyConfiguration, for example `{mode: nftables}`. The default mode is
    # iptables.
    configuration: {}
    # -- Where the Pods run. See `addons.coreDNS.pod`.
    pod: {nodeSelector: {}, tolerations: [], affinity: {}}
  # A proxy on every node, through which Pods reach the `kubernetes` Service if a TLSRoute or Ingress
  # is the only way to the API. See docs/nodes.md#expose-the-api.
  apiServerProxy:
    # -- A third host name that leads to the router, with an optional `:port` that defaults to the
    # API's. Enables the proxy.
    # Changing it: A change that can cut off nodes needs an entry in `acceptedChanges`.
    externalAddress: ""
    # -- IP at which the proxy listens on every node, on port 6443. Nothing else in the nodes'
    # network may use it. Defaults to 240.0.0.1, or to fd70:696c:6f74::1 if the first Service subnet
    # is IPv6.
    nodeAddress: ""
    # -- Override the image, which must contain `haproxy`, `sh` and `ip`. The default is
    # docker.io/library/haproxy:3.2-alpine.
    image: {repository: "", tag: "", digest: ""}
    # -- Resources of the container and its init container.
    resources:
      requests: {cpu: 20m, memory: 32Mi}
      limits: {memory: 512Mi}
  konnectivityAgent:
    # -- Run a konnectivity agent on every node. Has no effect unless `konnectivity.enabled` is true.
    enabled: true
    # -- Where the Pods run. See `addons.coreDNS.pod`.
    pod: {nodeSelector: {}, tolerations: [], affinity: {}}
    # -- Override the agent image. The default tag is v0.36.0.
    image: {repository: "", tag: "", digest: ""}
    # -- Resources of the container.
    resources:
      requests: {cpu: 10m, memory: 32Mi}
      limits: {memory: 256Mi}

# -- ConfigMaps and Secrets whose keys hold objects for the hosted cluster, for example
# `[{configMap: flannel}, {secret: cloud, namespace: kube-system}]`. `namespace` applies to objects
# that have none. Removing a manifest does not delete its objects. See docs/configure.md#apply-manifests.
manifests: []

# -- More objects for the management cluster, as a list or as a map by any key. Each is an object or its
# YAML text, and an empty one is skipped. `{{ .Release.Name }}` and `{{ .Release.Namespace }}` are filled
# in, and all other text stays. Volume claims, Secrets and most custom resources outlast their entry and an
# uninstall. See docs/configure.md#add-objects-to-the-release.
extraObjects: {}

# -- Kubeconfigs for controllers in the management cluster, each with its roles in the hosted cluster.
# For example, `{ci: [{clusterRole: view}, {clusterRole: edit, namespace: shop}]}` creates the Secret
# `RELEASE-kubeconfig-ci`. See docs/access-and-keys.md#create-scoped-kubeconfigs.
# Changing it: Removing an entry revokes its kubeconfig.
kubeconfigs: {}

# Get nodes from Cluster API. See docs/nodes.md#use-cluster-api.
clusterAPI:
  # -- Act as the control plane of the Cluster that has the same name and namespace. The management
  # cluster needs the chart's `cluster-api-crd.yaml`.
  enabled: false
  # -- ServiceAccount of the kubeadm bootstrap provider, as `NAMESPACE/NAME`.
  bootstrapServiceAccount: capi-kubeadm-bootstrap-system/capi-kubeadm-bootstrap-manager

# Stop the API servers and controllers while there are no clients. See docs/capacity.md#hibernate.
# With hibernation, the audit log does not show the addresses of clients.
hibernation:
  # -- Time without clients after which the control plane sleeps, with a unit, such as `30m`.
  # The next connection wakes it. Pods and requests stay reserved. Empty turns hibernation off.
  after: ""
  # -- Time for which a sleeping API server is frozen before it is stopped, such as `7d`. A frozen API
  # server keeps its memory and wakes much faster. Empty stops it at once. Needs `after`.
  freezeFor: ""

# Back up etcd and all keys continuously. See docs/backup.md#turn-on-backups.
backup:
  # -- Location of the backups. Setting it turns the backup on. Use `s3://BUCKET/PREFIX`,
  # `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX?account_name=NAME`, or a directory that you mount
  # with `backup.pod`. An S3 URL takes `?region=NAME&endpoint=URL`.
  # Changing it: Ending the backup needs an entry in `acceptedChanges`.
  url: ""
  # -- age public keys, from `age-keygen`. Any one of the matching private keys (identities) can
  # restore the cluster. Keep the identities outside the management cluster.
  # Changing it: Begins a timeline with a new key. Earlier states need the earlier identity.
  recipients: []
  # -- Secret whose keys are named like the provider's environment variables, such as
  # `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Leave it empty for workload identity.
  credentialsSecret: ""
  # -- Annotations of etcd-backup's ServiceAccount, such as `eks.amazonaws.com/role-arn`.
  serviceAccountAnnotations: {}
  # -- PEM certificates of the store's CA, at most 250 kB. The public CAs are always trusted.
  caBundle: ""
  # -- How far back you can restore, in days or hours. The newest full snapshot is always kept.
  # Changing it: A shorter time deletes the older backups, and needs consent.
  retention: 7d
  # -- Longest time between two bases (full snapshots).
  baseInterval: 24h
  # -- Time between two rounds of reading new objects back and deleting expired ones.
  verifyInterval: 1h
  # -- Longest time to collect changes before uploading them. A longer delay means fewer uploads,
  # but more changes can be lost. This duration can also be in milliseconds, such as `500ms`.
  maxUploadDelay: 2s
  # -- Egress rules that let etcd-backup reach the store, if `networkPolicies.egress.enabled` is set.
  egress: []
  # -- Override the etcd-backup image.
  image: {repository: "", tag: "", digest: ""}
  # -- Resources of the etcd-backup container. Its memory does not grow with the database.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}
  # -- Additional environment variables, such as `HTTPS_PROXY`.
  extraEnv: []
  # -- Override `pods` settings for etcd-backup.
  pod: {}

# Create a new release from a backup, with the backup's CAs, keys and data. The release waits until
# the backup can be read, and never starts empty. See docs/backup.md#restore-a-lost-control-plane.
restore:
  # -- Location of the backups, in the format of `backup.url`. Setting it turns the restore on. A
  # release that already has keys rejects it. A directory must be mounted in `etcd.pod`.
  # Changing it: Once the release has data, you can only remove this value.
  url: ""
  # -- Secret with the age identity that decrypts the backup, under the key `identity`. Delete it
  # after the restore.
  identitySecret: ""
  # -- Time to restore, such as `2026-12-24T18:30:00Z`. Defaults to the latest state.
  # Changing it: Once the release has data, you can only remove this value.
  time: ""
  # -- etcd revision to restore instead of a time. Every resourceVersion is a revision.
  # Changing it: Once the release has data, you can only remove this value.
  revision: 0
  # -- Cluster name or timeline ID from `pilothouse backup list`. Required if several clusters write
  # to the same location.
  # Changing it: Once the release has data, you can only remove this value.
  cluster: ""
  # -- Secret with the credentials of the store, in the format of `backup.credentialsSecret`.
  credentialsSecret: ""
  # -- Annotations of etcd's ServiceAccount during the restore, for workload identity.
  serviceAccountAnnotations: {}
  # -- PEM certificates of the CAs that sign the store's certificate, in addition to the public CAs.
  caBundle: ""
  # -- Additional environment variables of the init container that downloads the backup.
  extraEnv: []

# Create a new release with your own CA, or from a kubeadm cluster. See
# docs/migrate.md#migrate-from-kubeadm.
import:
  # -- Secret with the cluster CA: `tls.crt` and `tls.key`, or kubeadm's `ca.crt` and `ca.key`.
  # `front-proxy-ca.crt`, `front-proxy-ca.key` and `sa.key` are used if they exist. Ignored during a
  # restore.
  # Changing it: Once the release has data, you can only remove this value.
  secretName: ""
  # -- Wait for an etcd snapshot from `etcd-supervisor recover` instead of starting empty. The
  # Secret must then have `sa.key`.
  # Changing it: Once the release has data, you can only remove this value.
  awaitSnapshot: false

# -- Create PodDisruptionBudgets that let a node drain evict one Pod per component at a time. A
# single etcd member gets no budget.
podDisruptionBudgets: true

networkPolicies:
  # -- Create NetworkPolicies that allow only the ingress traffic that each component needs.
  enabled: true
  # -- Clients that may reach the API servers and konnectivity, in the format of a NetworkPolicy
  # `from` list. An empty list allows all clients. The control plane's own Pods are always allowed.
  # Changing it: Removing all entries needs consent.
  apiServerFrom: []
  # -- Clients that may scrape metrics, in the format of a NetworkPolicy `from` list. An empty list
  # allows no clients.
  metricsFrom: []
  egress:
    # -- Restrict egress traffic to the control plane's own Pods, DNS and the destinations in `to`.
    enabled: false
    # -- Ports that the management cluster's DNS Pods listen on. Use the Pod port, not the Service
    # port. On OpenShift, use 5353.
    dnsPorts: [53]
    # -- Additional NetworkPolicy `egress` rules. You must allow the endpoint IPs of the management
    # cluster's API server. Also allow your identity providers and `apiServer.directEgress`.
    to: []

podMonitor:
  # -- Create a Prometheus Operator PodMonitor that scrapes all components. The certificate-authority
  # issues and renews the client certificate for it. Allow Prometheus in
  # `networkPolicies.metricsFrom`.
  enabled: false
  # -- Additional labels for the PodMonitor, for example to match the selector of your Prometheus.
  labels: {}
  # -- Scrape interval.
  interval: 30s
  # -- Store all histogram buckets, which takes more than three times as many series. By default,
  # Prometheus stores only the buckets that the chart's alerts and dashboard need.
  allBuckets: false
  # -- Additional rules that drop or rewrite samples, in the format of a PodMonitor's
  # `metricRelabelings`. They run after the chart's rules for buckets.
  metricRelabelings: []
  # -- Most samples that Prometheus accepts from one port of a Pod, or 0 for no limit. A larger scrape
  # fails. Dropped samples do not count. An API server has about 5,000, and a tenant adds about 150
  # with each CRD in use. With `allBuckets`, expect four times as many.
  sampleLimit: 200000

prometheusRule:
  # -- Create a Prometheus Operator PrometheusRule with alerts for this control plane. Requires
  # `podMonitor.enabled`.
  enabled: false
  # -- Additional labels for the PrometheusRule, for example to match the selector of your Prometheus.
  labels: {}
  # -- Additional labels for every alert, for example to route it to a team.
  alertLabels: {}
  # -- Names of alerts to leave out.
  disabledAlerts: []
  # -- Location of the runbooks. Each alert links to its section of this page.
  runbookUrl: docs/runbooks.md

grafanaDashboard:
  # -- Create a ConfigMap with a Grafana dashboard. The dashboard shows every control plane that
  # Prometheus scrapes, so enable it in one release only.
  enabled: false
  # -- Labels by which Grafana's sidecar finds the ConfigMap. An empty string removes the default label.
  labels: {grafana_dashboard: "1"}

# A Job that checks each change like `pilothouse wait --ignore-rotations`. See
# docs/gitops.md#wait-until-a-change-is-complete.
waitJob:
  # -- Run the Job, so that Argo CD and Flux report success only when a change is complete. The Job
  # uses `test.resources`.
  enabled: false
  # -- Time after which the Job fails. A rejected change fails it sooner.
  timeout: 15m

# Settings for `helm test`.
test:
  # -- Override the kubectl image. kubectl must be the image's entrypoint and on its PATH.
  image: {repository: "", tag: "", digest: ""}
  # -- Timeout for the whole test, including the wait for the control plane to start. If you
  # increase it, also pass `--timeout` to `helm test`.
  timeout: 5m
  # -- Timeout for each check that runs after the API server is available.
  stepTimeout: 2m
  # -- Resources of each test container.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}
