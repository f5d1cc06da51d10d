# Changes of a running release. chart/admission/rules.rs runs each case against the chart, with a real
# API server, and against the rules of the processes. Then it follows each side's remedy word for word.
# CI runs each case that both the chart and a process reject, and all of each protected release.
#
# A release has:
#   values    Its values, by full key.
#   record    Changes to the settings record, which otherwise follows from the values and has nodes.
#   protected Whether the record has the protections of the values.
#   ready     The components whose Pods are ready.
#   kubectl   Commands to run after the install.
#   edits     Routine changes. Each is applied, recorded and reverted, and nobody may reject either step.
#
# A case has:
#   set       The change. `null` stands for a forgotten value.
#   by        Who rejects it: `chart`, and the components. Without it, everyone accepts the change.
#   says      A part of each side's message.
#   oneSide   Why only the chart, or only the processes, can check it.
#   policy    The loss for which the endpoint policy stops Argo CD. Without it, the policy allows the change.
#   leaves    What differs from the release's values after the remedy. By default, nothing does.

recorded:
  values:
    kubernetesVersion: 1.36.3
    etcd.version: 3.6.16
    clusterName: shop
    network: {serviceSubnets: [10.100.0.0/16], podSubnets: [10.32.0.0/16], dnsDomain: shop.local}
    apiServer.serviceAccountIssuers: [new, old]
    apiServer.encryption: {resources: [configmaps], kms: {mode: Encrypt, name: vault}}
    apiServer.extraArgs: [--etcd-prefix=/shop]
    cloudControllerManager: {enabled: true, command: /ccm, image: {repository: ccm, tag: v1}}
    backup: &backup
      url: s3://backups
      recipients: [age178zfmv03u6pqk6yyhfg4em96uznve7t678lwhvqlp9fnk2qtxu8sgwem9d]
      credentialsSecret: store
  record: {nodes.podSubnets: [10.32.0.0/23], apiServer.retiringIssuers: {old: 99999999999}, backupID: "2"}
  kubectl: [create configmap recorded-version-record --from-literal=kubernetes=1.36.3]
  cases:
    - set: {kubernetesVersion: 1.37.2, etcd.version: 3.7.5, backup.url: "s3://other"}
    - set: {network.serviceSubnets: [10.100.0.0/16, "fd00::/112"], network.podSubnets: [10.32.0.0/20]}
    - set: {network.podSubnets: [], apiServer.extraArgs: [--etcd_prefix=shop/], apiServer.encryption.kms.mode: DecryptOnly}
    - set: {network.serviceSubnets: null}
      by: &subnet-readers [chart, certificate-authority, cluster-bootstrap, kube-apiserver, kube-controller-manager]
      says: Services have addresses in these ranges
    - set: {network.podSubnets: [10.32.0.0/24]}
      by: [chart, cluster-bootstrap, kube-controller-manager]
      says: the nodes have Pod CIDRs
    - set: {network.podSubnets: ["fd00::/56", 10.32.0.0/16]}
      by: [chart, cluster-bootstrap, kube-controller-manager]
      says: in that order
    - set: {network.dnsDomain: null}
      by: [chart, certificate-authority, cluster-bootstrap]
      says: the nodes give that domain
    - set: {clusterName: null}
      by: &name-readers [chart, cloud-controller-manager, cluster-bootstrap]
      says: clusterName cannot change from shop
    - set: {clusterName: null, cloudControllerManager.extraArgs: [--cluster-name=other]}
      by: *name-readers
      says: cannot change from shop to other
      leaves: {clusterName: null, cloudControllerManager.extraArgs: [--cluster-name=shop]}
    - {set: {apiServer.extraArgs: null}, by: &api [chart, kube-apiserver], says: all objects are stored there}
    - {set: {apiServer.serviceAccountIssuers: null}, by: *api, says: cannot drop new}
    - {set: {apiServer.encryption: null}, by: *api, says: the KMS plugin vault}
    - {set: {apiServer.encryption.kms: {mode: DecryptOnly, name: other}}, by: *api, says: the KMS plugin vault}
    - {set: {apiServer.encryption.kms.mode: null}, by: *api, says: the KMS plugin vault}
    - {set: {apiServer.encryption.kms.name: null}, by: *api, says: the KMS plugin vault}
    - {set: {apiServer.encryption.resources: [pods]}, by: *api, says: the KMS plugin vault}
    - {set: {backup: null, backup.url: null}, by: [chart, certificate-authority], says: add backup.url=none to acceptedChanges}
    - set: {backup: null, acceptedChanges: [backup.retention=1d]}
      by: [chart, certificate-authority]
      says: add backup.url=none to acceptedChanges
      leaves: {acceptedChanges: [backup.retention=1d]}
    - set: {apiServer.serviceAccountIssuers: [new]}
      by: [kube-apiserver]
      says: cannot drop old yet
      oneSide: The result depends on the time.
    - set: {apiServer.extraArgs: [--etcd-prefix=/shop, --api-audiences=other]}
      by: [kube-apiserver]
      says: cannot drop all of
      oneSide: &lists The chart does not parse flags that are lists.
    - set: {apiServer.extraArgs: [--etcd-prefix=/shop, "--etcd-servers-overrides=/pods#https://a"]}
      by: [kube-apiserver]
      says: their objects would not move
      oneSide: *lists
    - set: {kubernetesVersion: null, etcd.version: null}
      by: [chart]
      says: would upgrade this cluster from 1.36.3
      oneSide: &default The processes check it with the version skew rules, which need their binaries.
    - set: {nameOverride: other}
      by: [chart]
      says: a new, empty control plane
      oneSide: &objects The value changes objects in the management cluster.
    - {set: {platformAssignedIDs: true}, by: [chart], says: another user ID, oneSide: *objects}
    - {set: {etcd.replicas: 1}, by: [chart], says: "not ready: recorded-etcd-0", oneSide: *objects}
    - {set: {paused: true, etcd.replicas: 5}, by: [chart], says: its members, oneSide: *objects, leaves: {paused: true}}

running:
  values:
    apiServer.externalAddresses: [api.example]
    keepStateOnUninstall: false
  record: {nodes.addresses: ["api.example:6443"]}
  ready: [etcd, kube-apiserver, cluster-bootstrap, certificate-authority]
  cases:
    - set: {etcd.replicas: 1, certificateAuthority.rotation.encryptionKey: 2}
    - set: {apiServer.extraArgs: [--authorization-mode=Node, --authorization-mode=RBAC]}
    - {set: {apiServer.extraArgs: [--authorization-mode=RBAC]}, by: *api, says: lock all kubelets out}
    - set: {apiServer.externalAddresses: [new.example]}
      by: [chart]
      says: Nodes reach the API at api.example:6443
      oneSide: &address The certificate authority keeps the name instead, and cluster-bootstrap reports that.
    - {set: {apiServer.service.port: 443}, by: [chart], says: (port 6443), oneSide: *objects}
    - set: {apiServer.encryption.resources: [pods], certificateAuthority.rotation.encryptionKey: 2}
      by: [chart]
      says: during this rotation
      oneSide: No process receives both values.
      leaves: {apiServer.encryption.resources: [pods]}
    - set: {apiServer.encryption.kms.mode: Encrypt}
      by: [kube-apiserver]
      says: the running API servers could not read
      oneSide: The chart does not repeat this rule. The old Pods keep serving.
      leaves: {apiServer.encryption.kms.mode: DecryptOnly}
    - set: {paused: true, keepStateOnUninstall: true}
      by: [chart]
      says: only once the Pods have run
      oneSide: *objects
      leaves: {keepStateOnUninstall: true}

balanced:
  values:
    network.serviceSubnets: [10.96.0.0/16, "fd00::/112"]
    apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: &private [10.0.0.0/8], annotations: {example.com/internal: "true"}}
    apiServer.externalAddresses: ["api.example:6443"]
  # The load balancer has no address now, as after a reinstall.
  record: {nodes.addresses: ["203.0.113.9:6443", "api.example:6443"]}
  ready: [cluster-bootstrap]
  cases:
    - set: {apiServer.externalAddresses: [new.example], apiServer.certSANs: [api.example]}
    - {set: {network.serviceSubnets: null}, by: *subnet-readers, says: Services have addresses in these ranges}
    - {set: {apiServer.externalAddresses: [new.example]}, by: [chart], says: "at api.example:6443", oneSide: *address}
    - {set: {apiServer: null}, by: [chart], says: "at 203.0.113.9:6443", oneSide: *address, policy: load balancer}
    - set: {apiServer.service.type: null, apiServer.service.loadBalancerSourceRanges: null}
      by: [chart]
      says: (load balancer
      oneSide: *objects
      policy: load balancer
    - {set: {apiServer.service.port: 443}, by: [chart], says: (port 6443), oneSide: *objects}
    # No process has recorded the annotations yet. The policy cannot see that.
    - {set: {apiServer.service.annotations: null}, policy: annotations}
    - {set: {konnectivity.service.port: 9000}, by: [chart], says: (port 8132), oneSide: *objects}
    - set: {etcd.external: &external {endpoints: ["https://etcd.example:2379"], secretName: client}}
      by: [chart]
      says: has its own etcd
      oneSide: *objects

node-port:
  values:
    apiServer: {service: {type: NodePort, nodePort: 30043}, externalAddresses: ["api.example:443"]}
    backup: *backup
  cases:
    - set: {apiServer.service.port: 443}
    - set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: *private}, konnectivity.service.type: LoadBalancer}
    - {set: {apiServer.service: null}, by: [chart], says: (node port 30043), oneSide: *objects}
    - {set: {apiServer.service.nodePort: 30050}, by: [chart], says: (node port 30043), oneSide: *objects}
    - {set: {konnectivity.service.nodePort: 30060}, by: [chart], says: (node port 30044), oneSide: *objects}
    - set: {konnectivity.service.type: ClusterIP, konnectivity.externalAddress: tunnel.example}
      by: [chart]
      says: (node port 30044)
      oneSide: *objects
    - {set: {konnectivity.enabled: false}, by: [chart], says: (node port 30044), oneSide: *objects}
    # The backup has stored nothing yet.
    - set: {backup: null}

routed:
  values:
    apiServer.externalAddresses: ["api.example:443", "unused.example:443"]
    apiServer.ingress: {enabled: true, className: nginx}
    apiServer.tlsRoute: {enabled: true, parentRefs: [{name: shared}]}
    konnectivity.externalAddress: tunnel.example
    addons.apiServerProxy.externalAddress: pods.example
  cases:
    - set: {apiServer.externalAddresses: ["api.example:443"]}
    - set: {apiServer.tlsRoute.parentRefs: [{name: second}, {name: shared, namespace: tenants}]}
    - {set: {apiServer.ingress.enabled: null, apiServer.ingress.className: null}, by: [chart], says: api.example at class nginx, oneSide: *objects}
    - {set: {apiServer.ingress.className: null}, by: [chart], says: api.example at class nginx, oneSide: *objects}
    - set: {apiServer.tlsRoute.enabled: null, apiServer.tlsRoute.parentRefs: null}
      by: [chart]
      says: at Gateway tenants/shared
      oneSide: *objects
    - {set: {addons.apiServerProxy.externalAddress: new.example}, by: [chart], says: pods.example at, oneSide: *objects}
    - {set: {konnectivity.externalAddress: new.example}, by: [chart], says: tunnel.example at, oneSide: *objects}
    - {set: {apiServer: null, konnectivity: null, addons: null}, by: [chart], says: pods.example at, oneSide: *objects}

default-class:
  values:
    apiServer: {externalAddresses: ["api.example:443"], endpointAddresses: [192.0.2.1], ingress: {enabled: true}}
    konnectivity.enabled: false
  cases:
    - set: {logging.level: debug}
    - {set: {apiServer.ingress.className: other}, by: [chart], says: at the default class, oneSide: *objects}

without-nodes:
  values: {etcd.external: *external, apiServer.service.type: LoadBalancer, apiServer.service.loadBalancerSourceRanges: *private}
  record: {nodes: null}
  kubectl: [delete configmap without-nodes-etcd-record]
  cases:
    # The policy cannot see that there are no nodes.
    - {set: {apiServer.service: null, network.dnsDomain: shop.local}, policy: load balancer}
    - {set: {etcd.external.endpoints: null, etcd.external.secretName: null}, by: [chart], says: in an external etcd, oneSide: *objects}

pinned:
  values:
    etcd.version: 3.6.16
    etcd.image.digest: &digest sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  cases:
    - set: {etcd.version: 3.7.5, etcd.image.digest: &other-digest "sha256:fedcba9876543210fedcba9876543210fedcba9876543210fedcba9876543210"}
    - {set: {etcd: null}, by: [chart], says: from 3.6.16, oneSide: *default, leaves: {etcd.image: null}}
    - {set: {etcd.version: 3.6.15}, by: [chart], says: digest is unchanged, oneSide: *objects}

paused:
  values: {paused: true, etcd.version: 3.7.5, etcd.image.digest: *digest}
  cases:
    - set: {paused: false, etcd.replicas: 5}
    - {set: {etcd.replicas: 5}, by: [chart], says: its members, oneSide: &paused No process runs.}
    - {set: {paused: false, etcd.replicas: 1}, by: [chart], says: its members, oneSide: *paused, leaves: {paused: false}}
    - {set: {etcd.version: 3.6.16, etcd.image.digest: *other-digest}, by: [chart], says: convert, oneSide: *paused}
    - {set: {etcd.version: 3.6.16, etcd.image: {tag: own}}, by: [chart], says: convert, oneSide: *paused}

deleting:
  values: {keepStateOnUninstall: true, etcd.replicas: 1}
  ready: [etcd]
  kubectl:
    - 'patch pvc data-deleting-etcd-0 --patch={"metadata":{"finalizers":["example.com/in-use"]}}'
    - delete pvc data-deleting-etcd-0 --wait=false
    - 'patch configmap deleting-etcd-record --patch={"metadata":{"ownerReferences":[{"apiVersion":"example.com/v1","kind":"Anchor","name":"a","uid":"a"}]}}'
  cases:
    - {set: {paused: true}, by: [chart], says: being deleted (data-deleting-etcd-0), oneSide: *objects}
    - {set: {paused: true}, by: [chart], says: only once the Pods have run, oneSide: *objects}

protected:
  protected: true
  record: {nodes.addresses: ["join.example:443"], spentConsents: [backup.retention=5d]}
  values:
    apiServer.service.type: LoadBalancer
    konnectivity.service.type: LoadBalancer
    apiServer.certSANs: [join.example]
    nodes.joinAddress: "join.example:443"
    backup: *backup
    backup.retention: 90d
    certificateAuthority.rotation.encryptionKeyRetention: 90d
    apiServer.service.annotations: &annotations {example.com/scheme: internal, owner: shop}
    apiServer.service.loadBalancerSourceRanges: &ranges [10.0.0.0/8, 192.0.2.1/32]
    konnectivity.service.annotations: *annotations
    konnectivity.service.loadBalancerSourceRanges: *ranges
    nodes.servingCertificates.allowedCIDRs: *ranges
    nodes.servingCertificates.allowedDNSSuffixes: [nodes.example, edge.example]
    networkPolicies.apiServerFrom: [{podSelector: {}}]
    apiServer.encryption.resources: [configmaps, pods]
    apiServer.audit.enabled: true
  edits:
    # Add and raise.
    - keepStateOnUninstall: true
      backup.retention: 100d
      certificateAuthority.rotation.encryptionKeyRetention: 100d
      apiServer.service.annotations: &more-annotations {example.com/scheme: internet-facing, owner: shop, pool: a}
      apiServer.service.loadBalancerSourceRanges: &more-ranges [10.0.0.0/8, 192.0.2.1/32, 0.0.0.0/0]
      konnectivity.service.annotations: *more-annotations
      konnectivity.service.loadBalancerSourceRanges: *more-ranges
      nodes.servingCertificates.allowedCIDRs: *more-ranges
      nodes.servingCertificates.allowedDNSSuffixes: [nodes.example, edge.example, lab.example]
      networkPolicies.apiServerFrom: [{podSelector: {}}, {ipBlock: {cidr: 0.0.0.0/0}}]
      apiServer.encryption.resources: [configmaps, pods, deployments.apps]
      apiServer.audit.enabled: true
      apiServer.audit.rules: [{level: None}]
    # Narrow and remove.
    - apiServer.service.annotations: {example.com/scheme: internal}
      apiServer.service.loadBalancerSourceRanges: [10.1.0.0/16]
      konnectivity.service.annotations: {example.com/scheme: internal}
      konnectivity.service.loadBalancerSourceRanges: [10.1.0.0/16]
      nodes.servingCertificates.allowedCIDRs: [10.1.0.0/16]
      nodes.servingCertificates.allowedDNSSuffixes: [nodes.example]
      networkPolicies.apiServerFrom: [{podSelector: {matchLabels: {app: ci}}}]
      apiServer.encryption.resources: [configmaps]
    # Values that are not protections.
    - apiServer.extraArgs: [--tls-min-verison=VersionTLS13]
      apiServer.jwtAuthenticators:
        - {issuer: {url: "https://login.example", audiences: [a]}, claimMappings: {username: {claim: sub, prefix: "a:"}}}
      backup.recipients: [age10566eytjhs988cvzutxraql7csdu29yw9xs79n4lnuh5uddu54zqsmeqk6]
      certificateAuthority.rotation.certificateAuthorityOverlap: 30d
      kubeconfigs: {ci: [{clusterRole: view}]}
      nodes.kubeletConfiguration: {maxPods: 200}
  cases:
    - {set: {keepStateOnUninstall: false}, by: &both [chart, certificate-authority], says: delete all data and keys}
    - {set: {backup.retention: 30d}, by: *both, says: falls from 90d to 30d}
    - {set: {backup.retention: 72h, acceptedChanges: [backup.retention=3d]}}
    - set: {backup.retention: 36h, acceptedChanges: [backup.retention=3d]}
      by: *both
      says: add backup.retention=36h to
      leaves: {acceptedChanges: [backup.retention=3d]}
    - set: {backup.retention: 5d, acceptedChanges: [backup.retention=5d]}
      by: *both
      says: add backup.retention=5d@
      leaves: {acceptedChanges: [backup.retention=5d]}
    - {set: {apiServer.certSANs: null, nodes.joinAddress: null}, by: [chart], says: at join.example, oneSide: *address}
    - set: {konnectivity.enabled: false}
      by: [chart]
      says: protected-konnectivity (load balancer
      oneSide: *objects
      policy: konnectivity load balancer
    - by: *both
      says: is no longer set
      policy: annotations
      set:
        backup.retention: null
        certificateAuthority.rotation.encryptionKeyRetention: null
        apiServer.service.annotations: null
        konnectivity.service.annotations: null
        nodes.servingCertificates.allowedCIDRs: null
        nodes.servingCertificates.allowedDNSSuffixes: null
        networkPolicies.apiServerFrom: null
        apiServer.encryption.resources: null
        apiServer.audit.enabled: null

first-exposure:
  protected: true
  record: {nodes: null}
  edits:
    - apiServer.service: {type: LoadBalancer, annotations: *annotations, loadBalancerSourceRanges: *ranges}
