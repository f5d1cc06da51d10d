suite: validation
templates: [validation.yaml]
release: {name: demo}
tests:
  - it: accepts the defaults
    asserts: [{notFailedTemplate: {}}]
  - it: rejects two etcd members
    set: {etcd.replicas: 2}
    asserts: [{failedTemplate: {errorPattern: "/etcd/replicas.*1, 3, 5"}}]
  - it: rejects four etcd members
    set: {etcd.replicas: 4}
    asserts: [{failedTemplate: {errorPattern: "/etcd/replicas"}}]
  - it: rejects unknown top-level keys
    set: {bogus: 1}
    asserts: [{failedTemplate: {errorPattern: "'bogus'"}}]
  - it: rejects unknown nested keys
    set: {etcd.pod.bogus: 1}
    asserts: [{failedTemplate: {errorPattern: "'bogus'"}}]
  - it: accepts values from a parent chart
    set: {global: {any: thing}, enabled: true}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a name that is too long
    release: {name: abcdefghijabcdefghijabcdefghijk}
    asserts: [{failedTemplate: {errorPattern: "at most 30 characters, or set nameOverride"}}]
  - it: accepts the longest name
    release: {name: abcdefghijabcdefghijabcdefghij}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a name that begins with a digit
    release: {name: 1st}
    asserts: [{failedTemplate: {errorPattern: "begins with a letter"}}]
  - it: rejects a name with a dot
    release: {name: a.b}
    asserts: [{failedTemplate: {errorPattern: "set nameOverride"}}]
  - it: rejects an old Kubernetes version
    set: {kubernetesVersion: 1.34.9}
    asserts: [{failedTemplate: {errorPattern: "Set kubernetesVersion to 1.35.x, 1.36.x or 1.37.x"}}]
  - it: rejects an untested Kubernetes version
    set: {kubernetesVersion: 1.38.0}
    asserts: [{failedTemplate: {errorPattern: "or set allowUntestedKubernetes to true"}}]
  - it: accepts an untested Kubernetes version on request
    set: {kubernetesVersion: 1.38.0, allowUntestedKubernetes: true}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects an old Kubernetes version even on request
    set: {kubernetesVersion: 1.34.9, allowUntestedKubernetes: true}
    asserts: [{failedTemplate: {errorPattern: "is not supported"}}]
  - it: rejects an unsupported etcd version
    set: {etcd.version: 3.5.21}
    asserts: [{failedTemplate: {errorPattern: "Set etcd.version to 3.6.x or 3.7.x"}}]
  - it: rejects a Pod subnet inside the Service subnet
    set: {network.podSubnets: [10.96.128.0/17]}
    asserts: [{failedTemplate: {errorPattern: "10.96.0.0/16 contains the Pod subnet 10.96.128.0/17"}}]
  - it: accepts a Service subnet inside the Pod subnet
    set: {network.podSubnets: [10.0.0.0/8]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects identical subnets
    set: {network.podSubnets: [10.96.0.0/16]}
    asserts: [{failedTemplate: {errorPattern: "contains the Pod subnet"}}]
  - it: accepts adjacent subnets
    set: {network.serviceSubnets: [10.96.0.0/16], network.podSubnets: [10.97.0.0/16]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects overlapping IPv6 subnets in different notations
    set: {network.serviceSubnets: ["fd00:0::/64"], network.podSubnets: ["fd00::/64"]}
    asserts: [{failedTemplate: {errorPattern: "contains the Pod subnet"}}]
  - it: accepts separate IPv6 subnets
    set: {network.serviceSubnets: ["fd00:96::/112"], network.podSubnets: ["fd00:244::/48"]}
    asserts: [{notFailedTemplate: {}}]
  - it: accepts dual-stack subnets
    set: {network.serviceSubnets: [10.96.0.0/16, "fd00:96::/112"], network.podSubnets: [10.244.0.0/16, "fd00:244::/48"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects an overlap in the second IP family
    set: {network.serviceSubnets: [10.96.0.0/16, "fd00:244::/64"], network.podSubnets: [10.244.0.0/16, "fd00:244::/64"]}
    asserts: [{failedTemplate: {errorPattern: "fd00:244::/64 contains the Pod subnet fd00:244::/64"}}]
  - it: rejects two ranges of one IP family
    set: {network.serviceSubnets: [10.96.0.0/16, 10.97.0.0/16]}
    asserts: [{failedTemplate: {errorPattern: "two ranges of the same IP family"}}]
  - it: rejects Pod subnets without the first IP family
    set: {network.podSubnets: ["fd00:244::/48"]}
    asserts: [{failedTemplate: {errorPattern: "Add a range of that family"}}]
  - it: accepts IP families in different orders
    set: {network.podSubnets: ["fd00:244::/48", 10.244.0.0/16]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a malformed subnet
    set: {network.podSubnets: [10.244.0/16]}
    asserts: [{failedTemplate: {errorPattern: "10.244.0/16 is not a valid CIDR"}}]
  - it: rejects an octet above 255
    set: {network.podSubnets: [10.256.0.0/16]}
    asserts: [{failedTemplate: {errorPattern: "is not a valid CIDR"}}]
  - it: rejects a prefix that is too long
    set: {network.podSubnets: [10.244.0.0/33]}
    asserts: [{failedTemplate: {errorPattern: "prefix length above 32"}}]
  - it: rejects a subnet with host bits
    set: {network.podSubnets: [10.244.0.1/16]}
    asserts: [{failedTemplate: {errorPattern: "Use the first address of the range"}}]
  - it: rejects a Service subnet that is too large
    set: {network.serviceSubnets: [10.96.0.0/16, "fd00:2::/63"]}
    asserts: [{failedTemplate: {errorPattern: "fd00:2::/63 is too large"}}]
  - it: accepts large Service subnets
    set: {network.serviceSubnets: [10.0.0.0/9, "fd00:2::/64"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a Service subnet that is too small
    set: {network.serviceSubnets: [10.96.0.0/30]}
    asserts: [{failedTemplate: {errorPattern: "10.96.0.0/30 is too small.* at least 8 addresses"}}]
  - it: accepts the smallest Service subnets
    set: {network.serviceSubnets: [10.96.0.0/29, "fd00:96::/125"], network.podSubnets: [10.244.0.0/16, "fd00:244::/48"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a Pod subnet smaller than a node CIDR
    set: {network.podSubnets: [10.244.0.0/26]}
    asserts: [{failedTemplate: {errorPattern: "between /0 and /24"}}]
  - it: accepts a small Pod subnet with small node CIDRs
    set: {network.podSubnets: [10.244.0.0/26], controllerManager.extraArgs: [--node-cidr-mask-size=28]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects too many IPv6 node CIDRs
    set: {network.podSubnets: [10.244.0.0/16, "fd00::/47"]}
    asserts: [{failedTemplate: {errorPattern: "between /48 and /64"}}]
  - it: accepts an empty list of Pod subnets
    set: {network.podSubnets: []}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects NodePort without a port and an address
    set: {apiServer.service.type: NodePort}
    asserts: [{failedTemplate: {errorPattern: "Set apiServer.service.nodePort, and set apiServer.externalAddresses"}}]
  - it: accepts NodePort with a port and an address
    set: {apiServer.service.type: NodePort, apiServer.service.nodePort: 30443, apiServer.externalAddresses: [192.0.2.1]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a node port for ClusterIP
    set: {apiServer.service.nodePort: 30443}
    asserts: [{failedTemplate: {errorPattern: "A ClusterIP Service has no node port"}}]
  - it: rejects an external traffic policy for ClusterIP
    set: {apiServer.service.externalTrafficPolicy: Local}
    asserts: [{failedTemplate: {errorPattern: "A ClusterIP Service has no external traffic"}}]
  - it: rejects a load balancer class without a load balancer
    set: {apiServer.service.loadBalancerClass: example.com/any}
    asserts: [{failedTemplate: {errorPattern: "Set apiServer.service.type to LoadBalancer"}}]
  - it: rejects port 65536
    set: {apiServer.externalAddresses: ["api.example.com:65536"]}
    asserts: [{failedTemplate: {errorPattern: "api.example.com:65536 has a port that is not between 1 and 65535"}}]
  - it: accepts port 65535
    set: {apiServer.externalAddresses: ["api.example.com:65535"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects port 0
    set: {apiServer.externalAddresses: ["192.0.2.1:0"]}
    asserts: [{failedTemplate: {errorPattern: "192.0.2.1:0 has a port"}}]
  - it: rejects an invalid IPv4 address
    set: {apiServer.externalAddresses: [192.0.2.256]}
    asserts: [{failedTemplate: {errorPattern: "192.0.2.256 is not an IPv4 address"}}]
  - it: rejects an invalid IPv6 address
    set: {apiServer.externalAddresses: ["[2001:db8:1]:443"]}
    asserts: [{failedTemplate: {errorPattern: "is not an IPv6 address"}}]
  - it: accepts an IPv6 address
    set: {apiServer.externalAddresses: ["[2001:db8::1]:443"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects unspecified, link-local and multicast addresses
    set: {apiServer.externalAddresses: [0.0.0.0, 169.254.1.1, 224.0.0.1, "[::]", "[fe80::1]", "[ff02::1]"]}
    asserts:
      - failedTemplate:
          errorPattern: "0.0.0.0 is an unspecified(.|\n)*169.254.1.1 is(.|\n)*224.0.0.1 is(.|\n)*\[::\] is(.|\n)*\[fe80::1\] is(.|\n)*\[ff02::1\] is"
  - it: rejects a host name with an empty label
    set: {apiServer.externalAddresses: [api..example.com]}
    asserts: [{failedTemplate: {errorPattern: "/apiServer/externalAddresses/0"}}]
  - it: rejects an invalid IP as a SAN
    set: {apiServer.certSANs: ["2001:db8"]}
    asserts: [{failedTemplate: {errorPattern: "apiServer.certSANs: 2001:db8 is not an IPv6 address"}}]
  - it: accepts host names and IPs as SANs
    set: {apiServer.certSANs: [api.example.com, 192.0.2.1, "2001:db8::1"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects an unknown audit level
    set: {apiServer.audit.rules: [{level: Everything}]}
    asserts: [{failedTemplate: {errorPattern: "/apiServer/audit/rules/0/level"}}]
  - it: rejects a DNS domain with an empty label
    set: {network.dnsDomain: cluster..local}
    asserts: [{failedTemplate: {errorPattern: "/network/dnsDomain"}}]
  - it: rejects an unknown log level
    set: {logging.level: verbose}
    asserts: [{failedTemplate: {errorPattern: "/logging/level"}}]
  - it: accepts per-crate log levels
    set: {logging.level: "info,supervisor_lifecycle=debug,kube_client::client=off"}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects an unknown certificate profile
    set: {certificateAuthority.lifetimes: {etcd: 72h}}
    asserts: [{failedTemplate: {errorPattern: "invalid propertyName 'etcd'(.|\\n)*'etcd-server'"}}]
  - it: rejects a malformed lifetime
    set: {certificateAuthority.lifetimes: {etcd-server: 3 days}}
    asserts: [{failedTemplate: {errorPattern: "/certificateAuthority/lifetimes/etcd-server"}}]
  - it: rejects lifetimes that are too short
    set: {certificateAuthority.lifetimes: {etcd-server: 9s, scheduler-client: 11m}}
    asserts:
      - failedTemplate: {errorPattern: "lifetimes.etcd-server to at least 10s(.|\n)*lifetimes.scheduler-client to at least 12m"}
  - it: accepts the shortest lifetimes
    set: {certificateAuthority.lifetimes: {etcd-server: 10s, scheduler-client: 12m}}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a malformed overlap
    set: {certificateAuthority.rotation.certificateAuthorityOverlap: a week}
    asserts: [{failedTemplate: {errorPattern: "/certificateAuthority/rotation/certificateAuthorityOverlap"}}]
  - it: rejects a grace period shorter than the shutdown
    set: {apiServer.terminationGracePeriodSeconds: 60}
    asserts: [{failedTemplate: {errorPattern: "set it to at least 85"}}]
  - it: accepts a long shutdown delay with the default grace period
    set: {apiServer.shutdown.delay: 300s}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects an etcd grace period that is too short
    set: {etcd.terminationGracePeriodSeconds: 30}
    asserts: [{failedTemplate: {errorPattern: "at least 45"}}]
  - it: rejects a quota that is too large for the volume
    set: {etcd.quota: 9Gi}
    asserts: [{failedTemplate: {errorPattern: "too large for etcd.storage.size 10Gi.* at most 8589934592 bytes"}}]
  - it: rejects a quota that leaves no space for the write-ahead log
    set: {etcd.quota: 800Mi, etcd.storage.size: 1Gi}
    asserts: [{failedTemplate: {errorPattern: "at most 654311424 bytes"}}]
  - it: accepts decimal units
    set: {etcd.quota: 8G, etcd.storage.size: 10G}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a quota that is too small
    set: {etcd.quota: "10"}
    asserts: [{failedTemplate: {errorPattern: "at least 100Mi"}}]
  - it: rejects a storage class with an emptyDir
    set: {etcd.storage.emptyDir: true, etcd.storage.className: fast}
    asserts: [{failedTemplate: {errorPattern: "Remove etcd.storage.className"}}]
  - it: rejects keeping state with an emptyDir
    set: {etcd.storage.emptyDir: true}
    asserts: [{failedTemplate: {errorPattern: "Set keepStateOnUninstall to false, or set etcd.storage.emptyDir to false"}}]
  - it: accepts an emptyDir if state is not kept
    set: {etcd.storage.emptyDir: true, keepStateOnUninstall: false}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects the client port as metrics port
    set: {etcd.metricsPort: 2379}
    asserts: [{failedTemplate: {errorPattern: "Port 2379 .*Set etcd.metricsPort to another port"}}]
  - it: rejects the peer port as metrics port
    set: {etcd.metricsPort: 2380}
    asserts: [{failedTemplate: {errorPattern: "Port 2380 "}}]
  - it: rejects the HTTP port as metrics port
    set: {etcd.metricsPort: 2381}
    asserts: [{failedTemplate: {errorPattern: "Port 2381 "}}]
  - it: rejects the health port as metrics port
    set: {etcd.metricsPort: 8686}
    asserts: [{failedTemplate: {errorPattern: "Port 8686 "}}]
  - it: accepts a free metrics port
    set: {etcd.metricsPort: 2382}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a cloud controller manager without an image
    set: {cloudControllerManager.enabled: true}
    asserts: [{failedTemplate: {errorPattern: "Set cloudControllerManager.image.repository"}}]
  - it: reports all errors at once
    set: {kubernetesVersion: 1.30.0, etcd.quota: 9Gi}
    asserts: [{failedTemplate: {errorPattern: "Set kubernetesVersion(.|\n)*Set etcd.quota"}}]
  - it: rejects durations that are too short
    set: {apiServer.encryption.kms.timeout: 0s, test.timeout: 0s}
    asserts: [{failedTemplate: {errorPattern: "kms.timeout is too short(.|\n)*test.timeout is too short"}}]
  - it: rejects a short settle time
    set: {etcd.defragmentation.settleTime: 5s}
    asserts: [{failedTemplate: {errorPattern: "settleTime is too short"}}]
  - it: accepts any shutdown durations
    set: {apiServer.shutdown: {delay: 11m, watchGracePeriod: 0s}, apiServer.minRestartDelay: 2m}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a duration without a unit
    set: {apiServer.shutdown.delay: "15"}
    asserts: [{failedTemplate: {errorPattern: "/apiServer/shutdown/delay"}}]
  - it: names the value that replaces a reserved flag
    set: {apiServer.extraArgs: ["--oidc_issuer_url=https://example.com"]}
    asserts: [{failedTemplate: {errorPattern: "--oidc-issuer-url is not allowed.* set apiServer.jwtAuthenticators instead"}}]
  - it: accepts an etcd variable
    set: {etcd.extraEnv: [{name: ETCD_ELECTION_TIMEOUT, value: "5000"}]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects an etcd variable for a reserved flag
    set: {etcd.extraEnv: [{name: ETCD_QUOTA_BACKEND_BYTES, value: "1"}]}
    asserts: [{failedTemplate: {errorPattern: "ETCD_QUOTA_BACKEND_BYTES is not allowed.* set etcd.quota instead"}}]
  - it: rejects an etcd variable that repeats an argument
    set: {etcd.extraEnv: [{name: ETCD_LOG_LEVEL, value: debug}], etcd.extraArgs: [--log-level=info]}
    asserts: [{failedTemplate: {errorPattern: "etcd rejects both together"}}]
  - it: rejects a variable that the chart sets
    set: {scheduler.extraEnv: [{name: POD_IP, value: a}]}
    asserts: [{failedTemplate: {errorPattern: "POD_IP is not allowed"}}]
  - it: rejects an argument that overrides a value
    set: {apiServer.audit.enabled: true, apiServer.extraArgs: [--audit-policy-file=/a]}
    asserts: [{failedTemplate: {errorPattern: "would override apiServer.audit.enabled"}}]
  - it: accepts an issuer that is not a URL
    set: {apiServer.serviceAccountIssuers: [kubernetes/serviceaccount]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a route without an address for Pods
    set: {apiServer.ingress.enabled: true, apiServer.externalAddresses: [api.example.com]}
    asserts: [{failedTemplate: {errorPattern: "Set apiServer.endpointAddresses"}}]
  - it: rejects a route without a host name
    set: {apiServer.ingress.enabled: true, apiServer.externalAddresses: [192.0.2.1]}
    asserts: [{failedTemplate: {errorPattern: "Add a host name to apiServer.externalAddresses"}}]
  - it: rejects one host name for the API and konnectivity
    set: {apiServer.ingress.enabled: true, apiServer.externalAddresses: [a.example.com], konnectivity.externalAddress: a.example.com}
    asserts: [{failedTemplate: {errorPattern: "Set konnectivity.externalAddress to a second name"}}]
  - it: rejects a TLSRoute without the Gateway API
    set: {apiServer.tlsRoute.enabled: true}
    asserts: [{failedTemplate: {errorPattern: "Install the Gateway API CRDs"}}]
  - it: rejects a TLSRoute without a Gateway
    set: {apiServer.tlsRoute.enabled: true}
    asserts: [{failedTemplate: {errorPattern: "Set apiServer.tlsRoute.parentRefs"}}]
  - it: rejects endpoint addresses with two ports
    set: {apiServer.endpointAddresses: ["192.0.2.1:1", "192.0.2.2:2"]}
    asserts: [{failedTemplate: {errorPattern: "all with one port"}}]
  - it: rejects a loopback endpoint
    set: {apiServer.endpointAddresses: [127.0.0.1]}
    asserts: [{failedTemplate: {errorPattern: "is a loopback address"}}]
  - it: rejects an additional port that the API uses
    set: {apiServer.service.additionalPorts: [{name: other, port: 6443}]}
    asserts: [{failedTemplate: {errorPattern: "Set another name and port"}}]
  - it: rejects a load balancer that may be public by accident
    set: {apiServer.service: {type: LoadBalancer, annotations: {internal: "true"}}}
    asserts: [{failedTemplate: {errorPattern: "Set konnectivity.service.annotations"}}]
  - it: rejects a node port for konnectivity without an address
    set: {konnectivity.service.type: NodePort}
    asserts: [{failedTemplate: {errorPattern: "Set konnectivity.service.nodePort and konnectivity.externalAddress"}}]
  - it: rejects an audit webhook that would use the tunnel
    set: {apiServer.extraArgs: [--audit-webhook-config-file=/etc/audit]}
    asserts: [{failedTemplate: {errorPattern: "apiServer.directEgress"}}]
  - it: rejects a wildcard for a top-level domain
    set: {apiServer.certSANs: ["*.com"]}
    asserts: [{failedTemplate: {errorPattern: "certSANs"}}]
  - it: rejects a restore without an identity
    set: {restore.url: "s3://backups/demo"}
    asserts: [{failedTemplate: {errorPattern: "Set restore.identitySecret"}}]
  - it: rejects a restore target without a store
    set: {restore.time: "2026-12-24T18:30:00Z"}
    asserts: [{failedTemplate: {errorPattern: "Set restore.url"}}]
  - it: rejects two restore targets
    set: {restore: {url: "s3://backups/demo", identitySecret: age, time: "2026-12-24T18:30:00Z", revision: 5}}
    asserts: [{failedTemplate: {errorPattern: "Set either restore.time or restore.revision"}}]
  - it: rejects a rotation that would replace an imported CA
    set: {import.secretName: ca, certificateAuthority.rotation.certificateAuthorities: 2}
    asserts: [{failedTemplate: {errorPattern: "Remove the import values"}}]
  - it: rejects a private key as a recipient without printing it
    set: {backup: {url: "s3://bucket/demo", recipients: [AGE-SECRET-KEY-EXAMPLE]}}
    asserts: [{failedTemplate: {errorPattern: 'backup.recipients.0. is not an age public key'}}]
  - it: rejects a backup directory without a volume
    set: {backup.url: /backups}
    asserts: [{failedTemplate: {errorPattern: "backup.url is a directory, but no volume is mounted"}}]
  - it: rejects a restore directory without a volume
    set: {restore: {url: /backups, identitySecret: identity}}
    asserts: [{failedTemplate: {errorPattern: "restore.url is a directory, but no volume is mounted"}}]
  - it: rejects an imported snapshot without keys
    set: {import.awaitSnapshot: true}
    asserts: [{failedTemplate: {errorPattern: "An imported snapshot needs the keys of its cluster"}}]
  - it: rejects an old konnectivity server
    set: {konnectivity.version: 0.30.0}
    asserts: [{failedTemplate: {errorPattern: "Set konnectivity.version to 0.37.2 or newer"}}]
  - it: protects the add-ons of an imported cluster
    set: {import: {secretName: pki, awaitSnapshot: true}}
    asserts: [{failedTemplate: {errorPattern: "The add-ons would overwrite those of the imported cluster"}}]
  - it: rejects a registry with a scheme
    set: {global.imageRegistry: "https://mirror.example.com"}
    asserts: [{failedTemplate: {errorPattern: 'global.imageRegistry is not a registry. Set it to HOST'}}]
  - it: rejects a URL as a direct destination
    set: {apiServer.directEgress: ["https://audit.example.com"]}
    asserts: [{failedTemplate: {errorPattern: 'directEgress: .* is not HOST:PORT. Write only'}}]
  - it: rejects a join address without a port
    set: {nodes.joinAddress: api.example.com}
    asserts: [{failedTemplate: {errorPattern: 'joinAddress: .* is not HOST:PORT'}}]
  - it: rejects a join address with an impossible port
    set: {nodes.joinAddress: "api.example.com:65536"}
    asserts: [{failedTemplate: {errorPattern: 'joinAddress: .* is not HOST:PORT'}}]
  - it: rejects an allowed CIDR without a prefix length
    set: {nodes.servingCertificates.allowedCIDRs: [10.0.0.1]}
    asserts: [{failedTemplate: {errorPattern: 'allowedCIDRs: "10.0.0.1" is not a CIDR'}}]
  - it: rejects an impossible allowed CIDR
    set: {nodes.servingCertificates.allowedCIDRs: [10.0.0.0/33]}
    asserts: [{failedTemplate: {errorPattern: 'allowedCIDRs: "10.0.0.0/33" is not a CIDR'}}]
  - it: rejects a store URL with credentials without printing it
    set: {backup.url: "s3://user:password@bucket"}
    asserts: [{failedTemplate: {errorPattern: 'backup.url is not the location of a store.*backup.credentialsSecret'}}]
  - it: rejects an Azure container without an account
    set: {restore: {url: "az://backups/demo", identitySecret: age}}
    asserts: [{failedTemplate: {errorPattern: 'Add .account_name=NAME to restore.url'}}]
  - it: rejects a restore time without a zone
    set: {restore.time: "2026-12-24T18:30:00"}
    asserts: [{failedTemplate: {errorPattern: 'restore.time: .* is not a time'}}]
  - it: rejects an impossible restore time
    set: {restore.time: "2026-24-12T18:30:00Z"}
    asserts: [{failedTemplate: {errorPattern: 'restore.time: .* is not a time'}}]
  - it: rejects a private key as the name of its Secret without printing it
    set: {restore.identitySecret: AGE-SECRET-KEY-EXAMPLE}
    asserts: [{failedTemplate: {errorPattern: 'restore.identitySecret is not the name of a Secret'}}]
  - it: accepts host bits, a zone offset and an Azure account from a Secret
    set:
      nodes.servingCertificates.allowedCIDRs: [10.0.0.1/24, "2001:db8::/64"]
      restore: {url: "az://backups/demo", identitySecret: age, credentialsSecret: azure, time: "2026-12-24T18:30:00.5+01:00"}
    asserts: [{notFailedTemplate: {}}]
