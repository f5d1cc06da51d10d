# The rules for each value, by its path in values.yaml. `cargo xtask chart generate` builds values.schema.json
# and docs/reference/values.md from both files.
#
# change        What a change, a removal or a rollback does to a running cluster: safe, conditional, one-way or
#               fixed. Every value with a description needs one. Unless it is safe, the description ends with
#               "Changing it:" or "Cannot be changed later.", and the details.
# needsConsent  Going back from a change needs an entry in `acceptedChanges`. The explorer then avoids that.
# schema        JSON Schema keywords, and these:
#   is          The name of a format in formats.yaml. `or` lists other valid values.
#   like        The path of a value with the same schema.
#   open        Allows any keys in a map: true, or the type of its values, such as string. A value in
#               upstream-types.json takes only the fields of its type.
#   notNull     Rejects null, with which Helm would remove the default.

global:
  change: safe
  schema: {open: true, properties: {
    imageRegistry: {is: registry, or: ["", null]},
    imagePullSecrets: {type: [array, "null"], items: {type: [string, object], required: [name]}}}}
nameOverride: {change: fixed}
commonLabels:
  change: safe
  schema: {open: string}
clusterName: {change: conditional}
kubernetesVersion:
  change: one-way
  schema: {is: version}
emulatedVersion:
  change: one-way
  schema: {is: version}
allowUntestedKubernetes: {change: safe}
acceptedChanges:
  change: safe
  schema: {items: {is: consent}}
keepStateOnUninstall:
  change: conditional
  needsConsent: true
  schema: {notNull: true}
images.pilothouse:
  change: safe
  schema: {minLength: 1}
images.kubernetes:
  change: safe
  schema: {minLength: 1}
images.pullPolicy:
  change: safe
  schema: {enum: [IfNotPresent, Always, Never]}
images.pullSecrets:
  change: safe
  schema: {items: {type: string, minLength: 1}}
images.supervisorDelivery:
  change: safe
  schema: {enum: [InitContainer, ImageVolume]}
network.serviceSubnets:
  change: fixed
  schema: {items: {is: cidr}, minItems: 1, maxItems: 2}
network.podSubnets:
  change: conditional
  schema: {items: {is: cidr}, maxItems: 2}
network.dnsDomain:
  change: conditional
  schema: {is: domain}
featureGates:
  change: safe
  schema: {open: boolean}
logging.level:
  change: safe
  schema: {pattern: '^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$'}
logging.format:
  change: safe
  schema: {enum: [json, text]}
pods.labels:
  change: safe
  schema: {open: string}
pods.annotations:
  change: safe
  schema: {open: string}
pods.excludeFromServiceMesh: {change: safe}
pods.nodeSelector:
  change: safe
  schema: {open: string}
pods.affinity:
  change: safe
  schema: {open: true}
pods.tolerations:
  change: safe
  schema: {items: {type: object}}
pods.priorityClassName: {change: safe}
pods.spreadOverNodes:
  change: safe
  schema: {enum: [ScheduleAnyway, DoNotSchedule, None]}
pods.spreadOverZones:
  change: safe
  schema: {enum: [ScheduleAnyway, DoNotSchedule, None]}
pods.runtimeClassName: {change: safe}
pods.volumes:
  change: safe
  schema: {items: {type: object}}
pods.volumeMounts:
  change: safe
  schema: {items: {type: object}}
pods.initContainers:
  change: safe
  schema: {items: {type: object}}
platformAssignedIDs: {change: fixed}
serviceAccountAnnotations:
  change: safe
  schema: {open: string}
nodeFailureToleration:
  change: safe
  schema: {is: duration}
paused: {change: safe}
lowPower: {change: safe}
readinessProbePeriodSeconds:
  change: safe
  schema: {minimum: 1, maximum: 10}
ipFamilyPolicy:
  change: safe
  schema: {enum: ["", SingleStack, PreferDualStack, RequireDualStack]}
listenAddress:
  change: safe
  schema: {enum: ["0.0.0.0", "::"]}
etcd.replicas:
  change: conditional
  schema: {enum: [1, 3, 5]}
etcd.external.endpoints:
  change: conditional
  schema: {maxItems: 9, items: {is: memberURL}}
etcd.external.prefix:
  change: fixed
  schema: {pattern: '^(/[-_A-Za-z0-9]{1,127})?$'}
etcd.external.secretName:
  change: safe
  schema: {is: objectName}
etcd.version:
  change: one-way
  schema: {is: version}
etcd.image.repository: {change: safe}
etcd.image.tag: {change: safe}
etcd.image.digest:
  change: safe
  schema: {pattern: '^(sha256:[0-9a-f]{64})?$'}
etcd.supervisorImage:
  change: safe
  schema: {like: etcd.image}
etcd.storage.size:
  change: conditional
  schema: {is: size}
etcd.storage.className: {change: conditional}
etcd.quota:
  change: conditional
  schema: {is: size}
etcd.defragmentation.enabled: {change: safe}
etcd.defragmentation.minFreePercent:
  change: safe
  schema: {minimum: 1, maximum: 99}
etcd.defragmentation.minFreeBytes:
  change: safe
  schema: {is: size}
etcd.defragmentation.settleTime:
  change: safe
  schema: {is: duration}
etcd.updateSettleTime:
  change: safe
  schema: {is: duration}
etcd.preflight: {change: safe}
etcd.lostVolumeTimeout:
  change: safe
  schema: {is: duration}
etcd.supervision.livenessTimeout:
  change: safe
  schema: {is: positiveDuration}
etcd.supervision.startupTimeout:
  change: safe
  schema: {is: positiveDuration}
etcd.supervision.maxCrashes:
  change: safe
  schema: {type: [integer, "null"], minimum: 1}
etcd.supervision.crashWindow:
  change: safe
  schema: {is: positiveDuration}
etcd.metricsPort:
  change: safe
  schema: {type: [integer, "null"], minimum: 0, maximum: 65535}
etcd.terminationGracePeriodSeconds:
  change: safe
  schema: {minimum: 45, notNull: true}
etcd.resources:
  change: safe
  schema: {open: true}
etcd.extraArgs:
  change: safe
  schema: {items: {type: string, pattern: '^--'}}
etcd.extraEnv:
  change: safe
  schema: {items: {type: object, required: [name]}}
etcd.pod:
  change: safe
  schema: {like: pods}
apiServer.replicas:
  change: safe
  schema: {minimum: 1, maximum: 16}
apiServer.autoscaled: {change: safe}
apiServer.image:
  change: safe
  schema: {like: etcd.image}
apiServer.supervisorImage:
  change: safe
  schema: {like: etcd.image}
apiServer.service.type:
  change: conditional
  schema: {enum: [ClusterIP, NodePort, LoadBalancer]}
apiServer.service.port:
  change: conditional
  schema: {minimum: 1, maximum: 65535}
apiServer.service.allowK3sAPIPort: {change: safe}
apiServer.service.labels:
  change: safe
  schema: {open: string}
apiServer.service.ipFamilies:
  change: one-way
  schema: {items: {enum: [IPv4, IPv6]}, maxItems: 2, uniqueItems: true}
apiServer.service.additionalPorts:
  change: safe
  schema: {items: {type: object, required: [name, port]}}
apiServer.service.annotations:
  change: conditional
  needsConsent: true
  schema: {open: string}
apiServer.service.loadBalancerClass: {change: conditional}
apiServer.service.loadBalancerSourceRanges:
  change: safe
  schema: {items: {is: cidr}}
apiServer.service.nodePort:
  change: conditional
  schema: {minimum: 0, maximum: 65535}
apiServer.service.externalTrafficPolicy:
  change: safe
  schema: {enum: ["", Cluster, Local]}
apiServer.externalAddresses:
  change: conditional
  schema: {items: {is: externalAddress}}
apiServer.endpointAddresses:
  change: safe
  schema: {like: apiServer.externalAddresses}
apiServer.tlsRoute.enabled: {change: conditional}
apiServer.tlsRoute.parentRefs:
  change: conditional
  schema: {items: {type: object, required: [name]}}
apiServer.tlsRoute.labels:
  change: safe
  schema: {open: string}
apiServer.tlsRoute.annotations:
  change: safe
  schema: {open: string}
apiServer.ingress.enabled: {change: conditional}
apiServer.ingress.className: {change: conditional}
apiServer.ingress.labels:
  change: safe
  schema: {open: string}
apiServer.ingress.annotations:
  change: safe
  schema: {open: string}
apiServer.directEgress:
  change: safe
  schema: {items: {is: urlHostPort}}
apiServer.certSANs:
  change: conditional
  schema: {items: {is: certificateName}}
apiServer.serviceAccountIssuers:
  change: conditional
  schema: {items: {type: string, pattern: '^[^,]+$'}, minItems: 1, uniqueItems: true}
apiServer.anonymousIssuerDiscovery: {change: safe}
apiServer.listConcurrencyShares:
  change: safe
  schema: {minimum: 0, maximum: 255}
apiServer.encryption.resources:
  change: conditional
  schema: {items: {type: string, pattern: '^[a-z0-9][-a-z0-9]*(\.[a-z0-9][-a-z0-9]*)*$'}}
apiServer.encryption.kms.mode:
  change: conditional
  schema: {enum: [Disabled, DecryptOnly, Encrypt]}
apiServer.encryption.kms.name:
  change: conditional
  schema: {pattern: '^[^:]+$'}
apiServer.encryption.kms.socket:
  change: safe
  schema: {pattern: '^/'}
apiServer.encryption.kms.timeout:
  change: safe
  schema: {is: positiveDuration}
apiServer.jwtAuthenticators:
  change: safe
  schema: {items: {type: object, required: [issuer, claimMappings]}}
apiServer.audit.enabled:
  change: conditional
  needsConsent: true
apiServer.audit.rules:
  change: safe
  schema: {minItems: 1, items: {
    type: object, required: [level], properties: {level: {enum: [None, Metadata, Request, RequestResponse]}}}}
apiServer.audit.omitStages:
  change: safe
  schema: {items: {enum: [RequestReceived, ResponseStarted, ResponseComplete, Panic]}}
apiServer.shutdown.delay:
  change: safe
  schema: {is: duration}
apiServer.shutdown.watchGracePeriod:
  change: safe
  schema: {is: duration}
apiServer.shutdown.sendRetryAfter: {change: safe}
apiServer.minRestartDelay:
  change: safe
  schema: {is: duration}
apiServer.terminationGracePeriodSeconds:
  change: safe
  schema: {type: [integer, "null"], minimum: 1}
apiServer.goawayChance:
  change: safe
  schema: {type: number, minimum: 0, maximum: 0.02}
apiServer.resources:
  change: safe
  schema: {like: etcd.resources}
apiServer.extraArgs:
  change: conditional
  schema: {like: etcd.extraArgs}
apiServer.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
apiServer.supervision:
  change: safe
  schema: {like: etcd.supervision}
apiServer.pod:
  change: safe
  schema: {like: pods}
controllerManager.replicas:
  change: safe
  schema: {minimum: 1, maximum: 8}
controllerManager.image:
  change: safe
  schema: {like: etcd.image}
controllerManager.supervisorImage:
  change: safe
  schema: {like: etcd.image}
controllerManager.resources:
  change: safe
  schema: {like: etcd.resources}
controllerManager.extraArgs:
  change: safe
  schema: {like: etcd.extraArgs}
controllerManager.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
controllerManager.supervision:
  change: safe
  schema: {like: etcd.supervision}
controllerManager.pod:
  change: safe
  schema: {like: pods}
scheduler.replicas:
  change: safe
  schema: {minimum: 1, maximum: 8}
scheduler.image:
  change: safe
  schema: {like: etcd.image}
scheduler.supervisorImage:
  change: safe
  schema: {like: etcd.image}
scheduler.resources:
  change: safe
  schema: {like: etcd.resources}
scheduler.extraArgs:
  change: safe
  schema: {like: etcd.extraArgs}
scheduler.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
scheduler.supervision:
  change: safe
  schema: {like: etcd.supervision}
scheduler.pod:
  change: safe
  schema: {like: pods}
cloudControllerManager.enabled: {change: safe}
cloudControllerManager.replicas:
  change: safe
  schema: {minimum: 1, maximum: 8}
cloudControllerManager.image:
  change: safe
  schema: {like: etcd.image}
cloudControllerManager.command:
  change: safe
  schema: {pattern: '^(/.+)?$'}
cloudControllerManager.serviceAccounts:
  change: safe
  schema: {items: {is: domain}}
cloudControllerManager.supervisorImage:
  change: safe
  schema: {like: etcd.image}
cloudControllerManager.resources:
  change: safe
  schema: {like: etcd.resources}
cloudControllerManager.extraArgs:
  change: conditional
  schema: {like: etcd.extraArgs}
cloudControllerManager.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
cloudControllerManager.supervision:
  change: safe
  schema: {like: etcd.supervision}
cloudControllerManager.pod:
  change: safe
  schema: {like: pods}
konnectivity.enabled: {change: conditional}
konnectivity.replicas:
  change: safe
  schema: {minimum: 1, maximum: 8}
konnectivity.version:
  change: safe
  schema: {is: version}
konnectivity.image:
  change: safe
  schema: {like: etcd.image}
konnectivity.supervisorImage:
  change: safe
  schema: {like: etcd.image}
konnectivity.externalAddress:
  change: conditional
  schema: {is: externalAddress}
konnectivity.service.type:
  change: conditional
  schema: {enum: ["", ClusterIP, NodePort, LoadBalancer]}
konnectivity.service.port:
  change: conditional
  schema: {minimum: 1, maximum: 65535}
konnectivity.service.nodePort:
  change: conditional
  schema: {minimum: 0, maximum: 65535}
konnectivity.service.labels:
  change: safe
  schema: {open: string}
konnectivity.service.annotations:
  change: conditional
  needsConsent: true
  schema: {open: string}
konnectivity.service.loadBalancerClass: {change: conditional}
konnectivity.service.loadBalancerSourceRanges:
  change: safe
  schema: {items: {is: cidr}}
konnectivity.resources:
  change: safe
  schema: {like: etcd.resources}
konnectivity.extraArgs:
  change: safe
  schema: {like: etcd.extraArgs}
konnectivity.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
konnectivity.supervision:
  change: safe
  schema: {like: etcd.supervision}
konnectivity.pod:
  change: safe
  schema: {like: pods}
certificateAuthority.replicas:
  change: safe
  schema: {minimum: 1, maximum: 8}
certificateAuthority.evictUnreachablePods: {change: safe}
certificateAuthority.image:
  change: safe
  schema: {like: etcd.image}
certificateAuthority.lifetimes:
  change: safe
  schema: {
    propertyNames: {enum: [
    etcd-server, etcd-peer, etcd-member-client,
    apiserver-serving, apiserver-etcd-client, apiserver-kubelet-client, apiserver-front-proxy-client,
    controller-manager-client, controller-manager-serving, scheduler-client, scheduler-serving,
    cloud-controller-manager-client, cloud-controller-manager-serving,
    konnectivity-client, konnectivity-agent-serving, konnectivity-tunnel-serving,
    cluster-bootstrap-client, etcd-backup-client, administrator, emergency-administrator,
    certificate-authority-serving, metrics-client, node-client, node-serving, kube-proxy-client]},
    open: string,
    additionalProperties: {is: duration}}
certificateAuthority.serviceAccountAlgorithm:
  change: safe
  schema: {enum: ["", ES256, RS256]}
certificateAuthority.rotation.serviceAccountKey:
  change: one-way
  schema: {minimum: 1, maximum: 1000000}
certificateAuthority.rotation.serviceAccountKeyNotice:
  change: one-way
  schema: {is: duration}
certificateAuthority.rotation.serviceAccountKeyOverlap:
  change: one-way
  schema: {is: duration}
certificateAuthority.rotation.encryptionKey:
  change: one-way
  schema: {minimum: 1, maximum: 1000000}
certificateAuthority.rotation.encryptionKeyRetention:
  change: one-way
  schema: {is: retention}
certificateAuthority.rotation.certificateAuthorities:
  change: one-way
  schema: {minimum: 1, maximum: 1000000}
certificateAuthority.rotation.certificateAuthorityOverlap:
  change: one-way
  schema: {is: duration}
certificateAuthority.rotation.adminKubeconfig:
  change: one-way
  schema: {minimum: 1, maximum: 1000000}
certificateAuthority.tokenReview.enabled: {change: safe}
certificateAuthority.tokenReview.createClusterRole: {change: safe}
certificateAuthority.resources:
  change: safe
  schema: {like: etcd.resources}
certificateAuthority.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
certificateAuthority.pod:
  change: safe
  schema: {like: pods}
clusterBootstrap.replicas:
  change: safe
  schema: {minimum: 1, maximum: 8}
clusterBootstrap.image:
  change: safe
  schema: {like: etcd.image}
clusterBootstrap.resources:
  change: safe
  schema: {like: etcd.resources}
clusterBootstrap.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
clusterBootstrap.pod:
  change: safe
  schema: {like: pods}
nodes.joinAddress:
  change: conditional
  schema: {is: hostPort}
nodes.kubeletConfiguration:
  change: safe
  schema: {open: true, properties: {apiVersion: false, kind: false,
    kubeReserved: &reserved {type: [object, "null"], additionalProperties: {is: quantity, or: [null]}},
    systemReserved: *reserved}}
nodes.servingCertificates.approve: {change: safe}
nodes.servingCertificates.allowedCIDRs:
  change: conditional
  needsConsent: true
  schema: {items: {is: cidr}}
nodes.servingCertificates.allowedDNSSuffixes:
  change: conditional
  needsConsent: true
  schema: {items: {is: domain}}
nodes.delayCARotation: {change: one-way}
nodes.outageGuard:
  change: safe
  schema: {is: duration}
addons.imagePullSecrets:
  change: safe
  schema: {items: {type: string, minLength: 1}}
addons.coreDNS.enabled: {change: safe}
addons.coreDNS.image:
  change: safe
  schema: {like: etcd.image}
addons.coreDNS.resources:
  change: safe
  schema: {like: etcd.resources}
addons.coreDNS.replicas:
  change: safe
  schema: {type: [integer, "null"], minimum: 1, maximum: 1000}
addons.coreDNS.pod.nodeSelector:
  change: safe
  schema: {open: string}
addons.coreDNS.pod.tolerations:
  change: safe
  schema: {items: {type: object}}
addons.coreDNS.pod.affinity:
  change: safe
  schema: {open: true}
addons.coreDNS.corefile: {change: safe}
addons.kubeProxy.enabled: {change: safe}
addons.kubeProxy.image:
  change: safe
  schema: {like: etcd.image}
addons.kubeProxy.resources:
  change: safe
  schema: {like: etcd.resources}
addons.kubeProxy.configuration:
  change: safe
  schema: {open: true, properties: {apiVersion: false, kind: false}}
addons.kubeProxy.pod:
  change: safe
  schema: {like: addons.coreDNS.pod}
addons.apiServerProxy.externalAddress:
  change: conditional
  schema: {like: konnectivity.externalAddress}
addons.apiServerProxy.nodeAddress:
  change: safe
  schema: {is: unicastIP}
addons.apiServerProxy.image:
  change: safe
  schema: {like: etcd.image}
addons.apiServerProxy.resources:
  change: safe
  schema: {like: etcd.resources}
addons.konnectivityAgent.enabled: {change: safe}
addons.konnectivityAgent.pod:
  change: safe
  schema: {like: addons.coreDNS.pod}
addons.konnectivityAgent.image:
  change: safe
  schema: {like: etcd.image}
addons.konnectivityAgent.resources:
  change: safe
  schema: {like: etcd.resources}
extraObjects:
  change: safe
  schema: {open: true, type: [object, array, "null"]}
manifests:
  change: safe
  schema: {uniqueItems: true, items: {type: object,
    oneOf: [{required: [configMap]}, {required: [secret]}, {required: [directory]}],
    additionalProperties: false, properties: {
    namespace: {is: dnsLabel},
    configMap: {is: objectName},
    secret: {is: objectName},
    directory: {type: string, pattern: '^/'}}}}
kubeconfigs:
  change: one-way
  schema: {open: true, maxProperties: 16, additionalProperties: false, patternProperties: {
    '^[a-z0-9]([-a-z0-9]{0,28}[a-z0-9])?$': {type: [array, "null"], items: {
    type: object, required: [clusterRole], additionalProperties: false, properties: {
    clusterRole: {type: string, pattern: '^[A-Za-z0-9][-A-Za-z0-9_.:]{0,199}$'},
    namespace: {is: dnsLabel}}}}}}
clusterAPI.enabled: {change: safe}
clusterAPI.bootstrapServiceAccount:
  change: safe
  schema: {pattern: '^[-a-z0-9]+/[-.a-z0-9]+$'}
hibernation.after:
  change: safe
  schema: {is: positiveDuration}
hibernation.freezeFor:
  change: safe
  schema: {is: duration}
backup.url:
  change: conditional
  schema: {is: store, notNull: true}
backup.recipients:
  change: one-way
  schema: {items: {is: recipient}}
backup.credentialsSecret:
  change: safe
  schema: {is: objectName}
backup.serviceAccountAnnotations:
  change: safe
  schema: {like: serviceAccountAnnotations}
backup.caBundle: {change: safe}
backup.retention:
  change: one-way
  schema: {is: positiveRetention, notNull: true}
backup.baseInterval:
  change: safe
  schema: {is: positiveDuration}
backup.verifyInterval:
  change: safe
  schema: {is: positiveDuration}
backup.maxUploadDelay:
  change: safe
  schema: {is: shortDuration}
backup.egress:
  change: safe
  schema: {like: networkPolicies.egress.to}
backup.image:
  change: safe
  schema: {like: etcd.image}
backup.resources:
  change: safe
  schema: {like: etcd.resources}
backup.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
backup.pod:
  change: safe
  schema: {like: pods}
restore.url:
  change: one-way
  schema: {is: store, notNull: true}
restore.identitySecret:
  change: safe
  schema: {is: objectName}
restore.time: {change: one-way}
restore.revision:
  change: one-way
  schema: {minimum: 0, maximum: 9007199254740991}
restore.cluster: {change: one-way}
restore.credentialsSecret:
  change: safe
  schema: {is: objectName}
restore.serviceAccountAnnotations:
  change: safe
  schema: {like: serviceAccountAnnotations}
restore.caBundle: {change: safe}
restore.extraEnv:
  change: safe
  schema: {like: etcd.extraEnv}
import.secretName:
  change: one-way
  schema: {is: objectName}
import.awaitSnapshot: {change: one-way}
podDisruptionBudgets: {change: safe}
networkPolicies.enabled: {change: safe}
networkPolicies.apiServerFrom:
  change: conditional
  needsConsent: true
  schema: {items: {type: object}}
networkPolicies.metricsFrom:
  change: safe
  schema: {items: {type: object}}
networkPolicies.egress.enabled: {change: safe}
networkPolicies.egress.dnsPorts:
  change: safe
  schema: {items: {type: integer, minimum: 1, maximum: 65535}, minItems: 1}
networkPolicies.egress.to:
  change: safe
  schema: {items: {type: object}}
podMonitor.enabled: {change: safe}
podMonitor.labels:
  change: safe
  schema: {open: string}
podMonitor.interval:
  change: safe
  schema: {is: positiveDuration}
podMonitor.allBuckets: {change: safe}
podMonitor.metricRelabelings:
  change: safe
  schema: {items: {type: object}}
podMonitor.sampleLimit:
  change: safe
  schema: {minimum: 0}
prometheusRule.enabled: {change: safe}
prometheusRule.labels:
  change: safe
  schema: {open: string}
prometheusRule.alertLabels:
  change: safe
  schema: {open: string}
prometheusRule.disabledAlerts:
  change: safe
  schema: {items: {type: string}}
prometheusRule.runbookUrl:
  change: safe
  schema: {minLength: 1}
grafanaDashboard.enabled: {change: safe}
grafanaDashboard.labels:
  change: safe
  schema: {open: string}
waitJob.enabled: {change: safe}
waitJob.timeout:
  change: safe
  schema: {is: positiveDuration, notNull: true}
test.image:
  change: safe
  schema: {like: etcd.image}
test.timeout:
  change: safe
  schema: {is: positiveDuration, notNull: true}
test.stepTimeout:
  change: safe
  schema: {is: positiveDuration, notNull: true}
test.resources:
  change: safe
  schema: {like: etcd.resources}
