# The changes of values that the explorer makes. Their classes come from the chart's values.yaml.
# A unit test fails if a key of the chart is neither in a sample nor in `notExplored`.
#
#   set:        the values
#   place:      the only place in which the sample works
#   forbidden:  `always` if the processes reject it too, `byHelm` if only `helm upgrade` or `up` does
#   forbiddenWithNodes:  the same, but only while the cluster has Nodes
samples:
  # Safe
  - set: {logging.level: debug}
  - set: {logging.format: text}
  - set: {featureGates: {APIResponseCompression: false}}
  - set: {lowPower: true}
  - set: {allowUntestedKubernetes: true}
  - set: {nodes.kubeletConfiguration: {maxPods: 50}}
  - set: {nodes.servingCertificates.approve: false}
  - set: {acceptedChanges: [backup.retention=999d, remove-access/0123abcd]}
  - set: {hibernation.after: 5s}
  - set: {hibernation.after: 5s, hibernation.freezeFor: 1h}
  - set: {etcd.defragmentation.enabled: false}
  - set: {etcd.defragmentation.minFreePercent: 10, etcd.defragmentation.minFreeBytes: 1Mi, etcd.defragmentation.settleTime: 6s}
  - set: {etcd.updateSettleTime: 9s}
  - set: {etcd.supervision.livenessTimeout: 20s, etcd.supervision.startupTimeout: 10m}
  - set: {etcd.supervision.maxCrashes: 20, etcd.supervision.crashWindow: 1m}
  - set: {etcd.extraArgs: [--snapshot-count=500]}
  - set: {etcd.extraEnv: [{name: GOGC, value: "50"}]}
  - set: {apiServer.replicas: 1}
  - set: {apiServer.replicas: 3}
  - set: {apiServer.anonymousIssuerDiscovery: true}
  - set: {apiServer.listConcurrencyShares: 8}
  - set: {apiServer.shutdown.delay: 4s, apiServer.shutdown.watchGracePeriod: 3s, apiServer.shutdown.sendRetryAfter: true}
  - set: {apiServer.minRestartDelay: 2s}
  - set: {apiServer.goawayChance: 0.01}
  - set: {apiServer.extraEnv: [{name: GOGC, value: "80"}]}
  - set: {apiServer.supervision: {livenessTimeout: 50s}}
  - set: {controllerManager.replicas: 2}
  - set: {controllerManager.replicas: 1}
  - set: {controllerManager.extraArgs: [--v=1], controllerManager.extraEnv: [{name: GOGC, value: "80"}]}
  - set: {controllerManager.supervision: {livenessTimeout: 50s}}
  - set: {scheduler.replicas: 2}
  - set: {scheduler.extraArgs: [--v=1], scheduler.extraEnv: [{name: GOGC, value: "80"}]}
  - set: {scheduler.supervision: {livenessTimeout: 50s}}
  - set: {certificateAuthority.lifetimes.scheduler-client: 2h}
  - set: {certificateAuthority.serviceAccountAlgorithm: RS256}
  - set: {certificateAuthority.extraEnv: [{name: TZ, value: UTC}]}
  - set: {nodes.outageGuard: 5m}
  - set: {addons.imagePullSecrets: [pull]}
  - set: {addons.coreDNS.enabled: false}
  - set: {addons.coreDNS.replicas: 3, addons.coreDNS.resources: {limits: {memory: 200Mi}}}
  - set: {addons.coreDNS.pod.nodeSelector: {pool: system}, addons.coreDNS.corefile: ".:53 {\n  errors\n}\n"}
  - set: {addons.kubeProxy.enabled: false}
  - set: {addons.kubeProxy.configuration: {mode: nftables}, addons.kubeProxy.resources: {requests: {cpu: 60m}}}
  - set: {backup.baseInterval: 10m, backup.verifyInterval: 5m, backup.maxUploadDelay: 1s}
  - set: {backup.extraEnv: [{name: TZ, value: UTC}]}
  - {place: hosted, set: {images.pullPolicy: Never}}
  - {place: hosted, set: {commonLabels: {cost-center: a}}}
  - {place: hosted, set: {pods.labels: {team: a}}}
  - {place: hosted, set: {pods.annotations: {note: b}, pods.excludeFromServiceMesh: false}}
  - {place: hosted, set: {pods.nodeSelector: {kubernetes.io/os: linux}, pods.tolerations: [{key: dedicated, operator: Exists}]}}
  - {place: hosted, set: {serviceAccountAnnotations: {note: c}}}
  - {place: hosted, set: {nodeFailureToleration: 45s}}
  - {place: hosted, set: {readinessProbePeriodSeconds: 2}}
  - {place: hosted, set: {ipFamilyPolicy: SingleStack}}
  - {place: hosted, set: {etcd.lostVolumeTimeout: 10m}}
  - {place: hosted, set: {etcd.preflight: false}}
  - {place: hosted, set: {etcd.metricsPort: 2382}}
  - {place: hosted, set: {etcd.terminationGracePeriodSeconds: 150}}
  - {place: hosted, set: {etcd.resources: {limits: {memory: 3Gi}}}}
  - {place: hosted, set: {apiServer.terminationGracePeriodSeconds: 200}}
  - {place: hosted, set: {apiServer.resources: {limits: {memory: 1536Mi}}}}
  - {place: hosted, set: {controllerManager.resources: {limits: {memory: 1Gi}}, scheduler.resources: {limits: {memory: 400Mi}}}}
  - {place: hosted, set: {konnectivity.replicas: 2}}
  - {place: hosted, set: {konnectivity.extraArgs: [--v=1], konnectivity.service.labels: {team: a}}}
  - {place: hosted, set: {addons.konnectivityAgent.enabled: false}}
  - {place: hosted, set: {certificateAuthority.replicas: 2}}
  - {place: hosted, set: {certificateAuthority.evictUnreachablePods: false}}
  - {place: hosted, set: {clusterBootstrap.replicas: 2}}
  - {place: hosted, set: {podDisruptionBudgets: false}}
  - {place: hosted, set: {networkPolicies.enabled: false}}
  - {place: hosted, set: {grafanaDashboard.enabled: true}}

  # Conditional
  - set: {clusterName: renamed}
  - {forbiddenWithNodes: always, set: {network.podSubnets: [10.32.0.0/16]}}
  - {forbiddenWithNodes: always, set: {network.dnsDomain: shop.local}}
  - set: {etcd.quota: 600Mi}
  - set: {apiServer.certSANs: [api.example]}
  - {forbiddenWithNodes: byHelm, set: {apiServer.externalAddresses: ["api.example:443"]}}
  - set: {nodes.joinAddress: "join.example:443", apiServer.certSANs: [join.example]}
  - set: {apiServer.serviceAccountIssuers: [https://kubernetes.default.svc, https://issuer.example]}
  - set: {apiServer.extraArgs: [--v=1]}
  - {place: hosted, set: {apiServer.service.type: NodePort, apiServer.externalAddresses: ["192.0.2.1:30443"], apiServer.service.nodePort: 30443, konnectivity.service.nodePort: 30132}}
  - {forbiddenWithNodes: byHelm, place: hosted, set: {konnectivity.enabled: false}}
  - {forbiddenWithNodes: byHelm, place: hosted, set: {apiServer.service.type: ClusterIP, apiServer.service.nodePort: 0, konnectivity.service.nodePort: 0}}
  - {forbidden: always, set: {apiServer.serviceAccountIssuers: [https://other.example]}}
  - {forbidden: always, set: {apiServer.extraArgs: [--etcd-prefix=/other]}}
  - {forbidden: byHelm, place: local, set: {etcd.replicas: 5}}

  # One-way
  - set: {certificateAuthority.rotation.serviceAccountKeyNotice: 3s}
  - set: {certificateAuthority.rotation.serviceAccountKeyOverlap: 3s}
  - set: {certificateAuthority.rotation.certificateAuthorityOverlap: 8s}
  - set: {certificateAuthority.rotation.encryptionKeyRetention: 1h}
  - set: {nodes.delayCARotation: false}
  - set: {backup.retention: 30d}
  - {forbidden: byHelm, set: {backup.retention: 1d}}
  - {place: hosted, set: {kubeconfigs: {ci: [{clusterRole: view}]}}}
  - {forbidden: always, set: {emulatedVersion: 1.36.3}}
  - {forbidden: byHelm, place: hosted, set: {kubernetesVersion: 1.36.3}}
  - {forbidden: byHelm, place: hosted, set: {etcd.version: 3.6.16}}

  # Protections. They count as one-way, because a rollback would need consent.
  - set: {apiServer.audit.enabled: true, apiServer.audit.rules: [{level: Metadata, verbs: [delete]}], apiServer.audit.omitStages: []}
  - set: {nodes.servingCertificates.allowedCIDRs: [192.0.2.0/24], nodes.servingCertificates.allowedDNSSuffixes: [nodes.example]}
  - {forbidden: byHelm, place: hosted, set: {keepStateOnUninstall: false}}
  - {place: hosted, set: {apiServer.service.labels: {team: a}, apiServer.service.annotations: {note: b}}}

  # Fixed
  - {forbidden: always, set: {network.serviceSubnets: [10.101.0.0/16]}}
  - {forbidden: byHelm, place: hosted, set: {nameOverride: other}}
  - {forbidden: byHelm, place: hosted, set: {platformAssignedIDs: true}}

# Valid values with which a Pod cannot run. The explorer sets them in Pods, and then rolls back.
unworkable:
  - {pods.nodeSelector: {pool: mistyped}}
  - {pods.priorityClassName: mistyped}
  - {images.pilothouse: localhost/mistyped}
  - {etcd.image.repository: localhost/mistyped}
  - {etcd.resources: {requests: {cpu: "900"}}}
  - {etcd.extraArgs: [--mistyped=1]}
  - {etcd.extraEnv: [{name: TZ, valueFrom: {configMapKeyRef: {name: mistyped, key: zone}}}]}
  - {apiServer.extraArgs: [--mistyped=1]}
  - {certificateAuthority.resources: {requests: {cpu: "900"}}}

# Keys without a sample, by reason. An entry also covers the keys below it, and `*` is any section.
notExplored:
  Another change of the explorer sets it:
    - certificateAuthority.rotation
    - backup.url
    - backup.recipients
    - backup.credentialsSecret
    - restore
    - paused
  It needs an image or a registry that the test nodes lack:
    - global
    - images
    - "*.image"
    - "*.supervisorImage"
    - konnectivity.version
  It needs something else in the management cluster:
    - etcd.storage
    - pods
    - "*.pod"
    - listenAddress
    - apiServer.autoscaled
    - apiServer.service
    - apiServer.tlsRoute
    - apiServer.ingress
    - konnectivity.service
    - certificateAuthority.tokenReview
    - manifests
    - extraObjects
    - clusterAPI
    - import
    - networkPolicies
    - podMonitor
    - prometheusRule
  It needs another server:
    - etcd.external
    - apiServer.encryption
    - apiServer.jwtAuthenticators
    - apiServer.directEgress
    - cloudControllerManager
    - backup.caBundle
    - backup.egress
    - backup.serviceAccountAnnotations
  Only workers would notice it:
    - apiServer.endpointAddresses
    - konnectivity.externalAddress
    - addons
  The same key of another component has a sample:
    - "*.resources"
    - "*.extraEnv"
    - "*.supervision"
  It does not affect the control plane:
    - grafanaDashboard.labels
    - test
    - waitJob
