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
  - it: rejects a future Kubernetes version
    set: {kubernetesVersion: 1.38.0}
    asserts: [{failedTemplate: {errorPattern: "Set kubernetesVersion"}}]
  - it: rejects an unsupported etcd version
    set: {etcd.version: 3.5.21}
    asserts: [{failedTemplate: {errorPattern: "Set etcd.version to 3.6.x or 3.7.x"}}]
  - it: rejects a Pod subnet inside the Service subnet
    set: {network.podSubnets: [10.96.128.0/17]}
    asserts: [{failedTemplate: {errorPattern: "10.96.0.0/16 and the Pod subnet 10.96.128.0/17 overlap"}}]
  - it: rejects a Service subnet inside the Pod subnet
    set: {network.podSubnets: [10.0.0.0/8]}
    asserts: [{failedTemplate: {errorPattern: "overlap"}}]
  - it: rejects identical subnets
    set: {network.podSubnets: [10.96.0.0/16]}
    asserts: [{failedTemplate: {errorPattern: "overlap"}}]
  - it: accepts adjacent subnets
    set: {network.serviceSubnets: [10.96.0.0/16], network.podSubnets: [10.97.0.0/16]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects overlapping IPv6 subnets in different notations
    set: {network.serviceSubnets: ["fd00:0::/112"], network.podSubnets: ["fd00::/48"]}
    asserts: [{failedTemplate: {errorPattern: "overlap"}}]
  - it: accepts separate IPv6 subnets
    set: {network.serviceSubnets: ["fd00:96::/112"], network.podSubnets: ["fd00:244::/48"]}
    asserts: [{notFailedTemplate: {}}]
  - it: accepts dual-stack subnets
    set: {network.serviceSubnets: [10.96.0.0/16, "fd00:96::/112"], network.podSubnets: [10.244.0.0/16, "fd00:244::/48"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects an overlap in the second IP family
    set: {network.serviceSubnets: [10.96.0.0/16, "fd00:244::/112"], network.podSubnets: [10.244.0.0/16, "fd00:244::/48"]}
    asserts: [{failedTemplate: {errorPattern: "fd00:244::/112 and the Pod subnet fd00:244::/48 overlap"}}]
  - it: rejects two ranges of one IP family
    set: {network.serviceSubnets: [10.96.0.0/16, 10.97.0.0/16]}
    asserts: [{failedTemplate: {errorPattern: "two ranges of the same IP family"}}]
  - it: rejects IP families in different orders
    set: {network.serviceSubnets: [10.96.0.0/16], network.podSubnets: ["fd00:244::/48"]}
    asserts: [{failedTemplate: {errorPattern: "in the same order"}}]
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
    set: {network.serviceSubnets: [10.0.0.0/8], network.podSubnets: [172.16.0.0/16]}
    asserts: [{failedTemplate: {errorPattern: "/12 or smaller"}}]
  - it: rejects a Service subnet that is too small
    set: {network.serviceSubnets: [10.96.0.0/30]}
    asserts: [{failedTemplate: {errorPattern: "10.96.0.0/30 is too small.* at least 8 addresses"}}]
  - it: accepts the smallest Service subnets
    set: {network.serviceSubnets: [10.96.0.0/29, "fd00:96::/125"], network.podSubnets: [10.244.0.0/16, "fd00:244::/48"]}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects a Pod subnet smaller than a node CIDR
    set: {network.podSubnets: [10.244.0.0/26]}
    asserts: [{failedTemplate: {errorPattern: "between /8 and /24"}}]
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
  - it: rejects a wildcard SAN
    set: {apiServer.certSANs: ["*.example.com"]}
    asserts: [{failedTemplate: {errorPattern: "/apiServer/certSANs/0"}}]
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
  - it: rejects durations that are out of range
    set:
      apiServer.shutdown: {delay: 10m1s, watchGracePeriod: 0s}
      apiServer.minRestartDelay: 61s
      etcd.defragmentation.settleTime: 5s
    asserts:
      - failedTemplate:
          errorPattern: "delay is too long(.|\n)*watchGracePeriod is too short(.|\n)*minRestartDelay is too long(.|\n)*settleTime is too short"
  - it: rejects a duration without a unit
    set: {apiServer.shutdown.delay: "15"}
    asserts: [{failedTemplate: {errorPattern: "/apiServer/shutdown/delay"}}]
