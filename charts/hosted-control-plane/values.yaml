# Values of the chart hosted-control-plane. This file is the source of values.schema.json and of the table in README.md:
# `cargo xtask chart generate` writes both. A comment `-- text` describes the value below it; a comment `@schema {…}`
# refines its schema: JSON Schema keywords, `like: path` (same schema as another value), `open: true` (any keys); it ends with
# its last brace.

# -- Set by Helm for all charts of a parent chart; nothing in it changes this chart.
# @schema {type: object, open: true}
global: {}

# -- Name of the control plane, the prefix of all its objects: a DNS label of at most 30 characters. Empty: the release's name.
nameOverride: ""

# -- Version of kube-apiserver, kube-controller-manager and kube-scheduler: 1.35.x, 1.36.x or 1.37.x. Changing it is an upgrade:
# one minor version at a time, and none below what all API servers have run once; the supervisors refuse anything else.
# @schema {pattern: '^[0-9]+\.[0-9]+\.[0-9]+$'}
kubernetesVersion: 1.37.2

# -- Whether `helm uninstall` leaves what a cluster cannot be had back without: etcd's volumes, CA and key Secrets, the
# records of etcd and of the version. A later install under the same name is then the same cluster with the same data: with at least
# as many etcd.replicas as before, or its members are no quorum; scale down afterwards. Must be false with etcd.storage.emptyDir: what
# is kept would be kept without the data.
keepStateOnUninstall: true

# Where images come from. Each component can name its own.
images:
  # -- Registry and path of our images.
  # @schema {minLength: 1}
  pilothouse: docker.io/pilothouse
  # -- Registry and path of upstream's Kubernetes images and of etcd.
  # @schema {minLength: 1}
  kubernetes: registry.k8s.io
  # -- When the kubelet pulls an image.
  # @schema {enum: [IfNotPresent, Always, Never]}
  pullPolicy: IfNotPresent
  # -- Names of Secrets with which images are pulled.
  # @schema {items: {type: string, minLength: 1}}
  pullSecrets: []
  # -- How our supervisors get into the Pods of upstream's images. InitContainer: each Pod copies its own into a volume, on any
  # node. ImageVolume: our image is the volume, so that a Pod has one container less to start and nobody can write to it; needs
  # containerd 2.1 or CRI-O 1.33 on every node.
  # @schema {enum: [InitContainer, ImageVolume]}
  supervisors: InitContainer

# The network inside the hosted cluster.
network:
  # -- Addresses of Services: one range, or one for each IP family. Cannot be changed later.
  # @schema {items: {type: string, pattern: '^[0-9a-fA-F.:]+/[0-9]+$'}, minItems: 1, maxItems: 2}
  serviceSubnets: [10.96.0.0/16]
  # -- Addresses of Pods, in the order of serviceSubnets; nodes get their ranges from them. Empty: nodes are given none. Once there
  # are nodes, change them only to ranges that hold the nodes' own: with others kube-controller-manager does not run.
  # @schema {items: {type: string, pattern: '^[0-9a-fA-F.:]+/[0-9]+$'}, maxItems: 2}
  podSubnets: [10.244.0.0/16]
  # -- DNS domain inside the hosted cluster.
  # @schema {pattern: '^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\.[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$'}
  dnsDomain: cluster.local

# -- Feature gates of kube-apiserver, kube-controller-manager and kube-scheduler: name to true or false.
# @schema {open: boolean}
featureGates: {}

logging:
  # -- What our processes log: a level (off, error, warn, info, debug, trace), or a level and those of single crates such as
  # `info,supervision=debug`.
  # @schema {pattern: '^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$'}
  level: info
  # -- How log lines of our processes look.
  # @schema {enum: [json, text]}
  format: json

# Every Pod of the control plane; the Pod of `helm test` takes from it on which nodes it may run. Each component's own `pod` has
# the same keys: what is not empty there wins, and maps such as labels are merged key by key. So a component can replace what is
# set here, but not unset it.
pods:
  # -- Labels of Pods, beside the recommended ones.
  # @schema {open: string}
  labels: {}
  # -- Annotations of Pods.
  # @schema {open: string}
  annotations: {}
  # -- Labels that a node must have.
  # @schema {open: string}
  nodeSelector: {}
  # -- Affinity of Pods, as in a Pod's specification.
  # @schema {open: true}
  affinity: {}
  # -- Tolerations of Pods, as in a Pod's specification.
  # @schema {items: {type: object}}
  tolerations: []
  # -- Priority class of Pods. A control plane's should be above that of ordinary workloads.
  priorityClassName: ""
  # -- How strictly Pods of a component are spread over nodes.
  # @schema {enum: [ScheduleAnyway, DoNotSchedule, None]}
  spreadOverNodes: ScheduleAnyway
  # -- How strictly Pods of a component are spread over zones.
  # @schema {enum: [ScheduleAnyway, DoNotSchedule, None]}
  spreadOverZones: ScheduleAnyway
  # -- Runtime class of Pods.
  runtimeClassName: ""
  # -- Further volumes, as in a Pod's specification.
  # @schema {items: {type: object}}
  volumes: []
  # -- Where the component's container mounts them.
  # @schema {items: {type: object}}
  volumeMounts: []
  # -- Further init containers, as in a Pod's specification; with `restartPolicy: Always` they are sidecars that outlive the drain.
  # @schema {items: {type: object}}
  initContainers: []

# -- Annotations of ServiceAccounts.
# @schema {open: string}
serviceAccountAnnotations: {}

# -- Seconds that stateless Pods stay bound to a node that is not ready or unreachable, before another node gets them.
# @schema {minimum: 0}
nodeFailureSeconds: 30

# -- IP families of Services in the management cluster. Empty: that cluster's default.
# @schema {enum: ["", SingleStack, PreferDualStack, RequireDualStack]}
ipFamilyPolicy: ""

# -- Address on which processes listen in their Pods; `::` on an IPv6 or dual-stack management cluster.
# @schema {enum: ["0.0.0.0", "::"]}
listenAddress: 0.0.0.0

etcd:
  # -- Members: 1, 3 or 5. Three survive the loss of one, five of two.
  # @schema {enum: [1, 3, 5]}
  replicas: 3
  # -- Version of etcd: 3.6.x or 3.7.x. Changing it is an upgrade, refused by the supervisors below the cluster's version.
  # @schema {pattern: '^[0-9]+\.[0-9]+\.[0-9]+$'}
  version: 3.7.3
  image:
    # -- Repository of the image. Empty: by `images`.
    repository: ""
    # -- Tag of the image. Empty: by the component's version.
    tag: ""
    # -- Digest of the image (sha256:…); wins over the tag.
    # @schema {pattern: '^(sha256:[0-9a-f]{64})?$'}
    digest: ""
  # -- Image of our supervisor (see `images.supervisors`).
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  storage:
    # -- Size of a member's volume. An install does not grow volumes that were kept: etcd.quota must fit the size they have. Growing
    # one: see below.
    # @schema {pattern: '^[0-9]+(Ki|Mi|Gi|Ti|k|M|G|T)?$'}
    size: 10Gi
    # -- Storage class of the volumes. Empty: the cluster's default. Cannot be changed later.
    className: ""
    # -- For development only: no volume, the data goes with the Pod. With one member that is the whole cluster. Needs
    # keepStateOnUninstall: false. Cannot be changed later.
    emptyDir: false
  # -- Size of the database at which etcd takes no more writes: at most 80 % of the volume, and 400Mi less than it. Up to 40 % of
  # the volume a full file can be rewritten beside itself.
  # @schema {pattern: '^[0-9]+(Ki|Mi|Gi|Ti|k|M|G|T)?$'}
  quota: 4Gi
  # Rewriting of members' database files, which never shrink by themselves: one member at a time, the leader last.
  defragmentation:
    # -- Whether it is done without a hand, before the quota is reached. A file that reached the quota is rewritten anyway.
    enabled: true
    # -- Percent of a file that must be free. From 80 % of the quota on 10 % are enough.
    # @schema {minimum: 1, maximum: 99}
    freePercent: 50
    # -- And at least so much, but for a file near its quota.
    # @schema {pattern: '^[0-9]+(Ki|Mi|Gi|Ti|k|M|G|T)?$'}
    freeBytes: 100Mi
    # -- Seconds for which all members must have served before the next file is rewritten.
    # @schema {minimum: 6}
    settleSeconds: 30
  # -- Port of etcd's metrics over plain HTTP, without any object in them (`--listen-metrics-urls`). 0: only with a client
  # certificate on port 2381.
  # @schema {minimum: 0, maximum: 65535}
  metricsPort: 0
  # -- Seconds from the deletion of a member's Pod to SIGKILL: 35 s for etcd's own stop, the rest to hold back while the
  # stop would break the quorum.
  # @schema {minimum: 1}
  terminationGracePeriodSeconds: 120
  # -- Resources of the component's container, and of the one that installs our supervisor before it. A memory limit sets GOMEMLIMIT to
  # 90 % of it.
  # @schema {open: true}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 2Gi}
  # -- Further arguments of the upstream binary, each `--flag=value`.
  # @schema {items: {type: string, pattern: '^--'}}
  extraArgs: []
  # -- Further environment variables of the component's container, as in a container's specification.
  # @schema {items: {type: object, required: [name]}}
  extraEnv: []
  # -- As `pods`, for this component.
  # @schema {like: pods}
  pod: {}

apiServer:
  # -- Replicas of kube-apiserver.
  # @schema {minimum: 1, maximum: 16}
  replicas: 2
  # -- Image of kube-apiserver.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Image of our supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  service:
    # -- Type of the Service by which clients reach the API servers.
    # @schema {enum: [ClusterIP, NodePort, LoadBalancer]}
    type: ClusterIP
    # -- Annotations of the Service, for load balancers.
    # @schema {open: string}
    annotations: {}
    # -- Class of the load balancer; only with type LoadBalancer, and not to be changed while it is that.
    loadBalancerClass: ""
    # -- Source ranges that the load balancer lets through; only with type LoadBalancer.
    # @schema {items: {type: string}}
    loadBalancerSourceRanges: []
    # -- Port on every node; needed with type NodePort, since clients are told it. 0: any.
    # @schema {minimum: 0, maximum: 65535}
    nodePort: 0
    # -- Whether a client's address is kept (Local) or any node forwards (Cluster). Empty: Kubernetes' default.
    # @schema {enum: ["", Cluster, Local]}
    externalTrafficPolicy: ""
  # -- Names or addresses, with or without `:port`, by which clients outside reach the API servers: they get into the
  # certificates, the first one into the kubeconfig. The addresses among them, else what the names resolve to, are the
  # endpoints of the Service `kubernetes` in the hosted cluster, all with the port of the first. Needed with type NodePort.
  # Empty: the load balancer's address, else the Service's DNS name, and its address.
  # @schema {items: {
  #   type: string,
  #   pattern: '^(\[[0-9a-fA-F:]+\]|[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?(\.[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?)*)(:[0-9]{1,5})?$',
  #   maxLength: 259}}
  externalAddresses: []
  # -- Further names and addresses in the API servers' certificates. No wildcards.
  # @schema {items: {
  #   type: string,
  #   pattern: '^([0-9a-fA-F:]+|[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?(\.[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?)*)$',
  #   maxLength: 253}}
  certificateNames: []
  # -- Issuers of ServiceAccount tokens; the first one signs, further ones are only accepted.
  # @schema {items: {type: string, pattern: '^https?://'}, minItems: 1}
  serviceAccountIssuers: [https://kubernetes.default.svc]
  # -- Entries of the `jwt` list of Kubernetes' AuthenticationConfiguration. Changes need no restart; a list that kube-apiserver
  # refuses is told by an Event.
  # @schema {items: {type: object, required: [issuer, claimMappings]}}
  jwtAuthenticators: []
  audit:
    # -- Whether requests are recorded, to standard output of the API servers.
    enabled: false
    # -- Which: the `rules` of an audit policy (audit.k8s.io/v1).
    # @schema {minItems: 1, items: {
    #   type: object, required: [level], properties: {level: {enum: [None, Metadata, Request, RequestResponse]}}}}
    rules: [{level: Metadata}]
    # -- Stages that are left out everywhere.
    # @schema {items: {enum: [RequestReceived, ResponseStarted, ResponseComplete, Panic]}}
    omitStages: [RequestReceived]
  drain:
    # -- Seconds from SIGTERM until new requests are refused: what load balancers and kube-proxies need to notice.
    # Empty: 15 behind a ClusterIP, 30 behind NodePort and LoadBalancer.
    # @schema {type: [integer, "null"], minimum: 0, maximum: 600}
    delaySeconds:
    # -- Seconds within which open watches are ended; kube-apiserver mostly takes less than one.
    # @schema {minimum: 1, maximum: 600}
    watchGraceSeconds: 25
    # -- Whether a draining API server answers 429 with Retry-After instead of refusing connections.
    sendRetryAfter: false
  # -- Seconds from a crash to the next start, at least. Empty: 2 with several replicas, so that probes and the Service have left
  # the replica out before it refuses requests with 403, its caches still empty; 0 with one.
  # @schema {type: [integer, "null"], minimum: 0, maximum: 60}
  pauseAfterCrashSeconds:
  # -- Seconds from the deletion of a Pod to SIGKILL. Empty: delay + max(60, watch grace) + 10.
  # @schema {type: [integer, "null"], minimum: 1}
  terminationGracePeriodSeconds:
  # -- Share of requests, 0 to 0.02, after which a client connects anew, so that load spreads; only with several replicas.
  # @schema {type: number, minimum: 0, maximum: 0.02}
  goawayChance: 0.001
  # -- As etcd.resources.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 250m, memory: 384Mi}
    limits: {memory: 2Gi}
  # -- As etcd.extraArgs.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- As etcd.extraEnv.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- As `pods`, for this component.
  # @schema {like: pods}
  pod: {}

controllerManager:
  # -- Replicas of kube-controller-manager; one of them leads.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Image of kube-controller-manager.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Image of our supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- As etcd.resources.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  # -- As etcd.extraArgs.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- As etcd.extraEnv.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- As `pods`, for this component.
  # @schema {like: pods}
  pod: {}

scheduler:
  # -- Replicas of kube-scheduler; one of them leads.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Image of kube-scheduler.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Image of our supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- As etcd.resources.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 512Mi}
  # -- As etcd.extraArgs. A file that is given by `--config`, for scheduler profiles, needs
  # `clientConnection: {kubeconfig: /run/pilothouse/configuration/kubeconfig}`.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- As etcd.extraEnv.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- As `pods`, for this component.
  # @schema {like: pods}
  pod: {}

cloudControllerManager:
  # -- Whether the hosted cluster has a cloud controller manager. Its cloud's configuration comes by `pod.volumes`,
  # `pod.volumeMounts` and `extraArgs`.
  enabled: false
  # -- Replicas; one of them leads.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Image of the cloud controller manager, with its repository and a tag or digest; built on k8s.io/cloud-provider.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Path of its binary inside the image, such as /bin/cloud-controller-manager.
  # @schema {pattern: '^(/.+)?$'}
  command: ""
  # -- Image of our supervisor.
  # @schema {like: etcd.image}
  supervisorImage: {repository: "", tag: "", digest: ""}
  # -- As etcd.resources.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 512Mi}
  # -- As etcd.extraArgs.
  # @schema {like: etcd.extraArgs}
  extraArgs: []
  # -- As etcd.extraEnv.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- As `pods`, for this component.
  # @schema {like: pods}
  pod: {}

# The only holder of CA keys. It may be away for a day without any effect on what runs; new Pods need it.
certificateAuthority:
  # -- Replicas; all of them sign.
  # @schema {minimum: 1, maximum: 8}
  replicas: 2
  # -- Image of certificate-authority.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- How long certificates live, by profile, such as `etcd-server: 72h`: at least 10s, and 12m where client-go reads them.
  # For tests; the defaults are right.
  # @schema {
  #   propertyNames: {enum: [
  #     etcd-server, etcd-peer, etcd-member-client,
  #     apiserver-serving, apiserver-etcd-client, apiserver-kubelet-client, apiserver-front-proxy-client,
  #     controller-manager-client, controller-manager-serving, scheduler-client, scheduler-serving,
  #     cloud-controller-manager-client, cloud-controller-manager-serving, cluster-bootstrap-client, administrator,
  #     certificate-authority-serving, node-client, node-serving, kube-proxy-client]},
  #   open: string,
  #   additionalProperties: {type: string, pattern: '^[0-9]{1,6}[smhd]$'}}
  lifetimes: {}
  # Keys that several components share, and CAs, replaced while everything runs: see docs/operations/key-rotation.md.
  rotation:
    # -- Number of the key that signs tokens of service accounts. Raise it by one to replace the key; it never goes back.
    # @schema {minimum: 1, maximum: 1000000}
    serviceAccountKey: 1
    # -- How long a new key is known before anybody signs with it: for those outside who check tokens by a copy of the API
    # servers' /openid/v1/jwks. Empty: 2h, or no time while the first of apiServer.serviceAccountIssuers is the default. Read
    # anew whenever it changes.
    # @schema {pattern: '^([0-9]{1,6}[smhd])?$'}
    serviceAccountKeyNotice: ""
    # -- How long the old key is trusted after nobody signs with it any more: at least as long as the tokens in use live.
    # kubelet renews those of Pods after 24 hours at the latest.
    # @schema {pattern: '^[0-9]{1,6}[smhd]$'}
    serviceAccountKeyOverlap: 25h
    # -- Number of the key that seals Secrets in etcd. Raise it by one to replace the key and write every Secret anew.
    # @schema {minimum: 1, maximum: 1000000}
    encryptionKey: 1
    # -- Number of the CAs of the cluster, of etcd, of its peers and of the front proxy. Raise it by one to replace all four;
    # it never goes back. Kubeconfigs and nodes outside need the new one in time.
    # @schema {minimum: 1, maximum: 1000000}
    certificateAuthorities: 1
    # -- How long new CAs are known before they sign, and old ones are trusted after nobody inside needs them any more: the
    # time to hand new bundles and certificates to clients outside. Read anew whenever it changes.
    # @schema {pattern: '^[0-9]{1,6}[smhd]$'}
    certificateAuthorityOverlap: 7d
  # -- As etcd.resources.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}
  # -- As etcd.extraEnv.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- As `pods`, for this component.
  # @schema {like: pods}
  pod: {}

# Keeps in place what the hosted cluster needs inside: roles, the endpoints of the Service `kubernetes`.
clusterBootstrap:
  # -- Replicas.
  # @schema {minimum: 1, maximum: 8}
  replicas: 1
  # -- Image of cluster-bootstrap.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- As etcd.resources.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}
  # -- As etcd.extraEnv.
  # @schema {like: etcd.extraEnv}
  extraEnv: []
  # -- As `pods`, for this component.
  # @schema {like: pods}
  pod: {}

# -- Whether PodDisruptionBudgets let drains take one Pod of a component at a time. etcd has none with one member.
podDisruptionBudgets: true

networkPolicies:
  # -- Whether NetworkPolicies let only those in who need to get in.
  enabled: true
  # -- Who may reach the API servers beside the control plane itself, as `from` of a NetworkPolicy. Empty: everybody.
  # @schema {items: {type: object}}
  apiServerFrom: []
  # -- Who may read metrics, as `from` of a NetworkPolicy. Empty: nobody.
  # @schema {items: {type: object}}
  metricsFrom: []
  egress:
    # -- Whether what Pods may reach is limited too: to each other, DNS and what `to` names.
    enabled: false
    # -- Ports of the management cluster's DNS Pods: policies see those, not the Service's. OpenShift: 5353.
    # @schema {items: {type: integer, minimum: 1, maximum: 65535}, minItems: 1}
    dnsPorts: [53]
    # -- The management cluster's API (the addresses behind its Service), nodes, webhooks, identity providers: `egress`
    # entries of a NetworkPolicy.
    # @schema {items: {type: object}}
    to: []

podMonitor:
  # -- Whether a PodMonitor (monitoring.coreos.com/v1) is made for the metrics of our processes, and of etcd if it has a
  # metricsPort. `networkPolicies.metricsFrom` must let Prometheus in.
  enabled: false
  # -- Further labels of it, by which a Prometheus finds it.
  # @schema {open: string}
  labels: {}
  # -- Time between two scrapes.
  # @schema {pattern: '^[0-9]+(s|m)$'}
  interval: 30s
  # -- Secret with `tls.crt` and `tls.key` of a client that may get /metrics in the hosted cluster, to scrape its API
  # servers and controllers as well: see below. Empty: they are left alone.
  clientCertificateSecret: ""

# `helm test`
test:
  # -- Image with kubectl as its entry point.
  # @schema {like: etcd.image}
  image: {repository: "", tag: "", digest: ""}
  # -- Seconds that each of its steps may take.
  # @schema {minimum: 1}
  timeoutSeconds: 60
  # -- Resources of each of its containers.
  # @schema {like: etcd.resources}
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}
