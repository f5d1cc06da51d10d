# Default values for the hosted-control-plane chart.
#
# The "management cluster" is the cluster in which you install this chart. The "hosted cluster" is
# the cluster whose control plane this chart runs. Durations are written like 30s, 5m, 1h30m or 7d.
#
# For maintainers: `cargo xtask chart generate` builds values.schema.json and
# docs/reference/values.md from the comments in this file. See xtask/src/chart/annotated.rs.

# -- Global values that Helm passes down from a parent chart. This chart ignores them.
# @schema {type: object, open: true}
global: {}

# -- Name of the control plane, used as the prefix of all object names. Must be a DNS label of at
# most 30 characters. Defaults to the release name.
nameOverride: ""

# -- Version of kube-apiserver, kube-controller-manager and kube-scheduler: 1.35.x, 1.36.x or
# 1.37.x. Upgrade one minor version at a time. After all API servers are upgraded, you cannot return
# to an older minor version.
# @schema {pattern: '^[0-9]+\.[0-9]+\.[0-9]+$'}
kubernetesVersion: 1.37.2

# -- Keep the cluster's state on uninstall, so that a reinstall under the same name restores the
# cluster. The state is etcd's volumes, the CA and key Secrets, and the ConfigMaps
# `<release>-etcd-record` and `<release>-version-record`. Reinstall with at least as many
# `etcd.replicas` as before, or etcd has no quorum. Must be false if `etcd.storage.emptyDir` is
# true.
keepStateOnUninstall: true

# Image settings for all components. Each component's `image` can override the repository and tag.
images:
  # -- Registry and path prefix of the Pilothouse images.
  # @schema {minLength: 1}
  pilothouse: docker.io/pilothouse
  # -- Registry and path prefix of the upstream Kubernetes and etcd images.
  # @schema {minLength: 1}
  kubernetes: registry.k8s.io
  # -- Pull policy for all images.
  # @schema {enum: [IfNotPresent, Always, Never]}
  pullPolicy: IfNotPresent
  # -- Names of image pull Secrets.
  # @schema {items: {type: string, minLength: 1}}
  pullSecrets: []
  # -- Method that adds the Pilothouse supervisor binary to Pods that run upstream images.
  # `InitContainer` copies the binary into a volume and works on any node. `ImageVolume` mounts the
  # supervisor image read-only and starts faster. It requires containerd 2.1 or CRI-O 1.33.
  # @schema {enum: [InitContainer, ImageVolume]}
  supervisorDelivery: InitContainer

# Network settings of the hosted cluster.
network:
  # -- CIDRs for Service IPs: one, or one per IP family. Cannot be changed after installation.
  # @schema {items: {type: string, pattern: '^[0-9a-fA-F.:]+/[0-9]+$'}, minItems: 1, maxItems: 2}
  serviceSubnets: [10.96.0.0/16]
  # -- CIDRs from which each node gets its Pod CIDR. List the IP families in the same order as in
  # `serviceSubnets`. An empty list disables Pod CIDR allocation. If you change this value, it must
  # still contain the Pod CIDRs of all existing nodes, or kube-controller-manager fails to start.
  # @schema {items: {type: string, pattern: '^[0-9a-fA-F.:]+/[0-9]+$'}, maxItems: 2}
  podSubnets: [10.244.0.0/16]
  # -- DNS domain of the hosted cluster.
  # @schema {pattern: '^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\.[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$'}
  dnsDomain: cluster.local

# -- Feature gates for kube-apiserver, kube-controller-manager and kube-scheduler, for example
# `{ContextualLogging: true}`.
# @schema {open: boolean}
featureGates: {}

logging:
  # -- Log level of the Pilothouse processes: off, error, warn, info, debug or trace. You can add
  # levels for single Rust crates, for example `info,supervisor_lifecycle=debug`.
  # @schema {pattern: '^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$'}
  level: info
  # -- Log format of the Pilothouse processes: json or text.
  # @schema {enum: [json, text]}
  format: json

# Settings for all control plane Pods. The `helm test` Pod uses only the scheduling settings.
#
# Each component has a `pod` value with the same keys. Non-empty values there override the values
# here, and maps such as labels are merged. A component cannot unset a value that is set here.
pods:
  # -- Additional Pod labels.
  # @schema {open: string}
  labels: {}
  # -- Additional Pod annotations.
  # @schema {open: string}
  annotations: {}
  # -- Node selector for the Pods.
  # @schema {open: string}
  nodeSelector: {}
  # -- Affinity rules for the Pods, in the format of a Pod spec.
  # @schema {open: true}
  affinity: {}
  # -- Additional tolerations for the Pods, in the format of a Pod spec.
  # @schema {items: {type: object}}
  tolerations: []
  # -- Priority class of the Pods. Use a higher priority than your ordinary workloads have.
  priorityClassName: ""
  # -- Policy for spreading a component's replicas across nodes: `ScheduleAnyway` (preferred),
  # `DoNotSchedule` (required) or `None`.
  # @schema {enum: [ScheduleAnyway, DoNotSchedule, None]}
  spreadOverNodes: ScheduleAnyway
  # -- Policy for spreading a component's replicas across zones: `ScheduleAnyway` (preferred),
  # `DoNotSchedule` (required) or `None`.
  # @schema {enum: [ScheduleAnyway, DoNotSchedule, None]}
  spreadOverZones: ScheduleAnyway
  # -- Runtime class of the Pods.
  runtimeClassName: ""
  # -- Additional volumes, in the format of a Pod spec.
  # @schema {items: {type: object}}
  volumes: []
  # -- Additional volume mounts for the main container.
  # @schema {items: {type: object}}
  volumeMounts: []
  # -- Additional init containers. Set `restartPolicy: Always` for a sidecar that keeps running
  # until the main container has shut down.
  # @schema {items: {type: object}}
  initContainers: []

# -- Annotations for all ServiceAccounts.
# @schema {open: string}
serviceAccountAnnotations: {}

# -- Time that a Pod stays on a not-ready or unreachable node before it is evicted. Does not apply
# to etcd.
# @schema {pattern: '^([0-9]{1,6}[smhd]){1,4}$'}
nodeFailureToleration: 30s

# -- IP family policy of the chart's Services. Defaults to the management cluster's default.
# @schema {enum: ["", SingleStack, PreferDualStack, RequireDualStack]}
ipFamilyPolicy: ""

# -- Address that the components listen on. Use `::` if the management cluster is IPv6 or
# dual-stack.
# @schema {enum: ["0.0.0.0", "::"]}
listenAddress: 0.0.0.0

etcd:
  # -- Number of etcd members: 1, 3 or 5. Three members tolerate one failure, and five tolerate two.
  # @schema {enum: [1, 3, 5]}
  replicas: 3
  # -- Version of etcd: 3.6.x or 3.7.x. After all members are upgraded, you cannot return to an
  # older minor version.
  # @schema {pattern: '^[0-9]+\.[0-9]+\.[0-9]+$'}
  version: 3.7.3
  image:
    # -- Image repository. Defaults to the component's image in the registry set under `images`.
    repository: ""
    # -- Image tag. Defaults to the component's version.
    tag: ""
    # -- Image digest (`sha256:...`). Takes precedence over the tag.
    # @schema {pattern: '^(sha256:[0-9a-f]{64})?$'}
    digest: ""
  # -- Override the image of the etcd supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  storage:
    # -- Size of each member's volume. Changing this value does not resize existing volumes. See
    # "Expand etcd's volumes" in the chart's README.
    # @schema {pattern: '^[0-9]+(Ki|Mi|Gi|Ti|k|M|G|T)?$'}
    size: 10Gi
    # -- Storage class of the volumes. Defaults to the management cluster's default class. Cannot be
    # changed after installation.
    className: ""
    # -- Store data in an emptyDir instead of a persistent volume. For development only: deleting a
    # Pod deletes its data. Requires `keepStateOnUninstall: false`. Cannot be changed after
    # installation.
    emptyDir: false
  # -- Database size at which etcd rejects writes. At most 80% of `etcd.storage.size`, and at least
  # 400Mi less than that size. Stay below 40% of the volume to leave space for defragmenting a full
  # database.
  # @schema {pattern: '^[0-9]+(Ki|Mi|Gi|Ti|k|M|G|T)?$'}
  quota: 4Gi
  # etcd's database file only shrinks when it is defragmented. Members are defragmented one at a
  # time, the leader last.
  defragmentation:
    # -- Defragment automatically before the database reaches its quota. A database that has reached
    # its quota is defragmented even if this is false.
    enabled: true
    # -- Minimum percentage of the database file that must be reclaimable to trigger
    # defragmentation. When the file reaches 80% of the quota, 10% is enough.
    # @schema {minimum: 1, maximum: 99}
    minFreePercent: 50
    # -- Minimum reclaimable space that triggers defragmentation. Ignored near the quota.
    # @schema {pattern: '^[0-9]+(Ki|Mi|Gi|Ti|k|M|G|T)?$'}
    minFreeBytes: 100Mi
    # -- Time that all members must be healthy before the next member is defragmented. At least 6s.
    # @schema {pattern: '^([0-9]{1,6}[smhd]){1,4}$'}
    settleTime: 30s
  # -- Port on which etcd serves its metrics over plain HTTP. The port exposes no stored data. If 0,
  # metrics are only available on port 2381, which requires a client certificate.
  # @schema {minimum: 0, maximum: 65535}
  metricsPort: 0
  # -- Termination grace period of etcd Pods, at least 45 seconds. Stopping etcd takes up to 35
  # seconds. If stopping would break quorum, the member first waits for up to the rest of the
  # period.
  # @schema {minimum: 1}
  terminationGracePeriodSeconds: 120
  # -- Resources of the etcd container and its init container. GOMEMLIMIT is set to 90% of the
  # memory limit.
  # @schema {open: true}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 2Gi}
  # -- Additional arguments for etcd, each written as `--flag=value`.
  # @schema {items: {type: string, pattern: '^--'}}
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  # @schema {items: {type: object, required: [name]}}
  extraEnv: []
  # -- Override `pods` settings for etcd.
  # @schema {like: pods}
  pod: {}

apiServer:
  # -- Number of kube-apiserver replicas.
  # @schema {minimum: 1, maximum: 16}
  replicas: 2
  # -- Override the kube-apiserver image.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Override the image of the kube-apiserver supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  service:
    # -- Type of the Service that exposes the API servers: ClusterIP, NodePort or LoadBalancer.
    # @schema {enum: [ClusterIP, NodePort, LoadBalancer]}
    type: ClusterIP
    # -- Annotations for the Service, for example to configure a load balancer.
    # @schema {open: string}
    annotations: {}
    # -- Load balancer class. Requires type LoadBalancer. Cannot be changed while the Service has
    # that type.
    loadBalancerClass: ""
    # -- Client CIDRs that the load balancer allows. Requires type LoadBalancer.
    # @schema {items: {type: string}}
    loadBalancerSourceRanges: []
    # -- Node port of the Service. Required for type NodePort. For type LoadBalancer, 0 lets
    # Kubernetes choose a port.
    # @schema {minimum: 0, maximum: 65535}
    nodePort: 0
    # -- External traffic policy of the Service: Cluster or Local. Local preserves client IPs.
    # Defaults to the Kubernetes default.
    # @schema {enum: ["", Cluster, Local]}
    externalTrafficPolicy: ""
  # -- Host names or IPs that external clients use to reach the API servers, each with an optional
  # `:port`. Required for type NodePort. Defaults to the load balancer's address, or to the
  # Service's DNS name if there is no load balancer. All entries are added to the serving
  # certificates. The kubeconfig uses the first entry. The IPs become the endpoints of the hosted
  # cluster's `kubernetes` Service. If you list no IPs, the host names are resolved instead. All
  # endpoints share the port of the first one, so entries with another port are skipped.
  # @schema {items: {
  #   type: string,
  #   pattern: '^(\[[0-9a-fA-F:]+\]|[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?(\.[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?)*)(:[0-9]{1,5})?$',
  #   maxLength: 259}}
  externalAddresses: []
  # -- Additional host names and IPs for the API servers' serving certificates. Wildcards are not
  # supported.
  # @schema {items: {
  #   type: string,
  #   pattern: '^([0-9a-fA-F:]+|[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?(\.[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?)*)$',
  #   maxLength: 253}}
  certSANs: []
  # -- Accepted issuers of ServiceAccount tokens. New tokens use the first issuer.
  # @schema {items: {type: string, pattern: '^https?://'}, minItems: 1}
  serviceAccountIssuers: [https://kubernetes.default.svc]
  # -- JWT (OIDC) authenticators, in the format of the `jwt` list of an AuthenticationConfiguration.
  # Changes apply without a restart. If kube-apiserver rejects the list, an Event reports the error.
  # @schema {items: {type: object, required: [issuer, claimMappings]}}
  jwtAuthenticators: []
  audit:
    # -- Write an audit log to the API servers' stdout.
    enabled: false
    # -- Rules of the audit policy (audit.k8s.io/v1).
    # @schema {minItems: 1, items: {
    #   type: object, required: [level], properties: {level: {enum: [None, Metadata, Request, RequestResponse]}}}}
    rules: [{level: Metadata}]
    # -- Request stages that are never logged.
    # @schema {items: {enum: [RequestReceived, ResponseStarted, ResponseComplete, Panic]}}
    omitStages: [RequestReceived]
  shutdown:
    # -- Time that an API server keeps accepting requests after SIGTERM, so that load balancers and
    # kube-proxy can remove it first. At most 10m. Defaults to 15s for Service type ClusterIP, and
    # to 30s for the other types.
    # @schema {pattern: '^([0-9]{1,6}[smhd]){0,4}$'}
    delay: ""
    # -- Longest time to spend closing open watches, from 1s to 10m. Closing them usually takes less
    # than a second.
    # @schema {pattern: '^([0-9]{1,6}[smhd]){1,4}$'}
    watchGracePeriod: 25s
    # -- After `shutdown.delay`, answer new requests with 429 and Retry-After instead of rejecting
    # the connection.
    sendRetryAfter: false
  # -- Minimum time before a crashed API server is restarted, at most 1m. The delay lets the Service
  # remove the Pod from its endpoints, because a starting API server answers 403 until its caches
  # are filled. Defaults to 2s, or to 0s if there is only one replica.
  # @schema {pattern: '^([0-9]{1,6}[smhd]){0,4}$'}
  minRestartDelay: ""
  # -- Termination grace period of API server Pods. Defaults to the time that a shutdown needs:
  # `shutdown.delay` + max(60s, `shutdown.watchGracePeriod`) + 10s.
  # @schema {type: [integer, "null"], minimum: 1}
  terminationGracePeriodSeconds:
  # -- Fraction of requests, from 0 to 0.02, after which the API server asks the client to
  # reconnect. This rebalances clients across replicas. Ignored if there is only one replica.
  # @schema {type: number, minimum: 0, maximum: 0.02}
  goawayChance: 0.001
  # -- Resources of the kube-apiserver container and its init container. GOMEMLIMIT is set to 90% of
  # the memory limit.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 250m, memory: 384Mi}
    limits: {memory: 2Gi}
  # -- Additional arguments for kube-apiserver, each written as `--flag=value`.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- Override `pods` settings for kube-apiserver.
  # @schema {like: pods}
  pod: {}

controllerManager:
  # -- Number of kube-controller-manager replicas. One replica is elected leader.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Override the kube-controller-manager image.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Override the image of the kube-controller-manager supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- Resources of the kube-controller-manager container and its init container. GOMEMLIMIT is set
  # to 90% of the memory limit.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  # -- Additional arguments for kube-controller-manager, each written as `--flag=value`.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- Override `pods` settings for kube-controller-manager.
  # @schema {like: pods}
  pod: {}

scheduler:
  # -- Number of kube-scheduler replicas. One replica is elected leader.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Override the kube-scheduler image.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Override the image of the kube-scheduler supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- Resources of the kube-scheduler container and its init container. GOMEMLIMIT is set to 90% of
  # the memory limit.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 512Mi}
  # -- Additional arguments for kube-scheduler, each written as `--flag=value`. If you pass
  # `--config`, the file must set `clientConnection.kubeconfig` to
  # `/run/pilothouse/configuration/kubeconfig`.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- Override `pods` settings for kube-scheduler.
  # @schema {like: pods}
  pod: {}

cloudControllerManager:
  # -- Run a cloud controller manager. Pass your cloud provider's configuration with `pod.volumes`,
  # `pod.volumeMounts` and `extraArgs`.
  enabled: false
  # -- Number of cloud-controller-manager replicas. One replica is elected leader.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Image of your cloud provider's controller manager, which must be built on
  # k8s.io/cloud-provider. Requires a repository, and a tag or digest.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Path of the binary in the image, for example `/bin/cloud-controller-manager`. Required.
  # @schema {pattern: '^(/.+)?$'}
  command: ""
  # -- Override the image of the cloud-controller-manager supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- Resources of the cloud-controller-manager container and its init container. GOMEMLIMIT is set
  # to 90% of the memory limit.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 512Mi}
  # -- Additional arguments for cloud-controller-manager, each written as `--flag=value`.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- Additional environment variables, in the format of a container spec.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- Override `pods` settings for cloud-controller-manager.
  # @schema {like: pods}
  pod: {}

# The certificate-authority holds the CA keys and issues all certificates. New Pods cannot start
# without it. Running Pods keep working for at least one day while it is down.
certificateAuthority:
  # -- Number of certificate-authority replicas. All replicas issue certificates.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Override the certificate-authority image.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Override certificate lifetimes by profile (type of certificate), for example `etcd-server:
  # 72h`. Intended for tests. The minimum is 10s, or 12m for client certificates that client-go
  # reloads.
  # @schema {
  #   propertyNames: {enum: [
  #     etcd-server, etcd-peer, etcd-member-client,
  #     apiserver-serving, apiserver-etcd-client, apiserver-kubelet-client, apiserver-front-proxy-client,
  #     controller-manager-client, controller-manager-serving, scheduler-client, scheduler-serving,
  #     cloud-controller-manager-client, cloud-controller-manager-serving, cluster-bootstrap-client, administrator,
  #     certificate-authority-serving, node-client, node-serving, kube-proxy-client]},
  #   open: string,
  #   additionalProperties: {type: string, pattern: '^([0-9]{1,6}[smhd]){1,4}$'}}
  lifetimes: {}
  # Rotate keys and CAs without downtime. See docs/how-to/rotate-keys.md.
  rotation:
    # -- Sequence number of the key that signs ServiceAccount tokens. Increase it by one to rotate
    # the key. Decreasing it has no effect.
    # @schema {minimum: 1, maximum: 1000000}
    serviceAccountKey: 1
    # -- Time that a new ServiceAccount key is published before it signs tokens. This lets external
    # verifiers refresh their copy of `/openid/v1/jwks`. Defaults to 2h if you use a custom issuer,
    # and to 0s otherwise. You can change it during a rotation.
    # @schema {pattern: '^([0-9]{1,6}[smhd]){0,4}$'}
    serviceAccountKeyNotice: ""
    # -- Time that the old ServiceAccount key stays trusted after it stops signing. Set it to at
    # least the lifetime of your tokens. The kubelet renews a Pod's token within 24 hours.
    # @schema {pattern: '^([0-9]{1,6}[smhd]){1,4}$'}
    serviceAccountKeyOverlap: 25h
    # -- Sequence number of the key that encrypts Secrets in etcd. Increase it by one to rotate the
    # key and re-encrypt all Secrets. Decreasing it has no effect.
    # @schema {minimum: 1, maximum: 1000000}
    encryptionKey: 1
    # -- Sequence number of the four CAs: cluster, etcd, etcd peer and front proxy. Increase it by
    # one to rotate all four. Decreasing it has no effect. You must update external kubeconfigs and
    # nodes during `certificateAuthorityOverlap`.
    # @schema {minimum: 1, maximum: 1000000}
    certificateAuthorities: 1
    # -- Time for you to update external clients during a CA rotation. The rotation waits this long
    # twice: before the new CAs start signing, and before the old CAs are removed. You can change it
    # during a rotation.
    # @schema {pattern: '^([0-9]{1,6}[smhd]){1,4}$'}
    certificateAuthorityOverlap: 7d
  # -- Resources of the certificate-authority container.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}
  # -- Additional environment variables, in the format of a container spec.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- Override `pods` settings for certificate-authority.
  # @schema {like: pods}
  pod: {}

# cluster-bootstrap maintains required objects in the hosted cluster, such as RBAC roles and the
# endpoints of the `kubernetes` Service.
clusterBootstrap:
  # -- Number of cluster-bootstrap replicas.
  # @schema {minimum: 1, maximum: 8}
  replicas: 1
  # -- Override the cluster-bootstrap image.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Resources of the cluster-bootstrap container.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}
  # -- Additional environment variables, in the format of a container spec.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- Override `pods` settings for cluster-bootstrap.
  # @schema {like: pods}
  pod: {}

# -- Create PodDisruptionBudgets that let a node drain evict one Pod per component at a time. A
# single-member etcd gets no budget.
podDisruptionBudgets: true

networkPolicies:
  # -- Create NetworkPolicies that allow only the ingress traffic that each component needs.
  enabled: true
  # -- Clients that may reach the API servers, in the format of a NetworkPolicy `from` list. An
  # empty list allows all clients. The control plane's own Pods are always allowed.
  # @schema {items: {type: object}}
  apiServerFrom: []
  # -- Clients that may scrape metrics, in the format of a NetworkPolicy `from` list. An empty list
  # allows no clients.
  # @schema {items: {type: object}}
  metricsFrom: []
  egress:
    # -- Restrict egress traffic to the control plane's own Pods, DNS and the destinations in `to`.
    enabled: false
    # -- Ports that the management cluster's DNS Pods listen on. Use the Pod port, not the Service
    # port. On OpenShift, use 5353.
    # @schema {items: {type: integer, minimum: 1, maximum: 65535}, minItems: 1}
    dnsPorts: [53]
    # -- Additional NetworkPolicy `egress` rules. You must allow the endpoint IPs of the management
    # cluster's API server. Also allow your nodes, webhooks and identity providers.
    # @schema {items: {type: object}}
    to: []

podMonitor:
  # -- Create a Prometheus Operator PodMonitor for the Pilothouse metrics. It also scrapes etcd if
  # `etcd.metricsPort` is set. Allow Prometheus in `networkPolicies.metricsFrom`.
  enabled: false
  # -- Additional labels for the PodMonitor, for example to match the selector of your Prometheus.
  # @schema {open: string}
  labels: {}
  # -- Scrape interval, in seconds or minutes.
  # @schema {pattern: '^[0-9]+(s|m)$'}
  interval: 30s
  # -- Name of a TLS Secret with a client certificate that may read `/metrics` in the hosted
  # cluster. If set, the PodMonitor also scrapes the API servers, controller managers and
  # schedulers. See "Scrape metrics" in the chart's README.
  clientCertificateSecret: ""

# Settings for `helm test`.
test:
  # -- Override the kubectl image. kubectl must be the image's entrypoint and on its PATH.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Timeout for the whole test, including the wait for the control plane to start. If you
  # increase it, also pass `--timeout` to `helm test`.
  # @schema {pattern: '^([0-9]{1,6}[smhd]){1,4}$'}
  timeout: 5m
  # -- Timeout for each check that runs after the API server is available.
  # @schema {pattern: '^([0-9]{1,6}[smhd]){1,4}$'}
  stepTimeout: 2m
  # -- Resources of each test container.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}
