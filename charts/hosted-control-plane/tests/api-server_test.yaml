suite: API server
templates: [apiserver/deployment.yaml, apiserver/services.yaml]
release: {name: demo}
tests:
  - it: derives the grace period from the shutdown settings
    template: apiserver/deployment.yaml
    asserts:
      - equal: {path: spec.template.spec.terminationGracePeriodSeconds, value: 78}
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"delay":"8s"'
  - it: delays shutdown longer behind a router
    template: apiserver/deployment.yaml
    set: {apiServer.externalAddresses: [api.example.com]}
    asserts:
      - equal: {path: spec.template.spec.terminationGracePeriodSeconds, value: 85}
  - it: delays shutdown longer behind a load balancer
    template: apiserver/deployment.yaml
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}}
    asserts:
      - equal: {path: spec.template.spec.terminationGracePeriodSeconds, value: 100}
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"delay":"30s"'
  - it: overlaps the small preset's API servers until a load balancer has noticed both changes
    template: apiserver/deployment.yaml
    values: [../values-small.yaml]
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}}
    asserts:
      - equal: {path: spec.minReadySeconds, value: 30}
      - equal: {path: spec.strategy.rollingUpdate, value: {maxSurge: 1, maxUnavailable: 0}}
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"delay":"30s"'
  - it: does not hold the old API server without a load balancer
    template: apiserver/deployment.yaml
    values: [../values-small.yaml]
    asserts:
      - notExists: {path: spec.minReadySeconds}
  - it: accepts a shutdown delay of zero
    template: apiserver/deployment.yaml
    set: {apiServer.shutdown.delay: 0s}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"delay":"0s"'
      - equal: {path: spec.template.spec.terminationGracePeriodSeconds, value: 70}
  - it: extends the grace period for a long watch grace period
    template: apiserver/deployment.yaml
    set: {apiServer.shutdown.watchGracePeriod: 2m}
    asserts:
      - equal: {path: spec.template.spec.terminationGracePeriodSeconds, value: 138}
  - it: tells the supervisor that it has a peer
    template: apiserver/deployment.yaml
    set: {apiServer.replicas: 2}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=peers=/)]
          pattern: '"single":false'
  - it: tells the supervisor that it has no peer
    template: apiserver/deployment.yaml
    set: {apiServer.replicas: 1}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=peers=/)]
          pattern: '"single":true'
  - it: runs the configured version
    template: apiserver/deployment.yaml
    set: {kubernetesVersion: 1.36.1}
    asserts:
      - equal: {path: "spec.template.spec.containers[0].image", value: registry.k8s.io/kube-apiserver:v1.36.1}
  - it: supports image digests and overrides
    template: apiserver/deployment.yaml
    set:
      apiServer.image.digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
      apiServer.supervisorImage.repository: example.com/ours
      apiServer.supervisorImage.tag: next
    asserts:
      - equal:
          path: spec.template.spec.containers[0].image
          value: registry.k8s.io/kube-apiserver@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
      - equal: {path: "spec.template.spec.initContainers[0].image", value: "example.com/ours:next"}
  - it: adds the file capability of the upstream binary
    template: apiserver/deployment.yaml
    asserts:
      - equal:
          path: "spec.template.spec.containers[0].securityContext.capabilities"
          value: {drop: [ALL], add: [NET_BIND_SERVICE]}
      - equal: {path: "spec.template.spec.initContainers[0].securityContext.capabilities", value: {drop: [ALL]}}
  - it: has no init container with an image volume
    template: apiserver/deployment.yaml
    set: {images.supervisorDelivery: ImageVolume, images.pullPolicy: Always}
    asserts:
      - notExists: {path: spec.template.spec.initContainers}
      - contains:
          path: spec.template.spec.volumes
          content:
            name: supervisor
            image: {reference: "localhost/pilothouse/apiserver-supervisor:0.1.0", pullPolicy: Always}
      - contains:
          path: "spec.template.spec.containers[0].volumeMounts"
          content: {name: supervisor, mountPath: /pilothouse, readOnly: true}
  - it: keeps the user's init containers with an image volume
    template: apiserver/deployment.yaml
    set:
      images.supervisorDelivery: ImageVolume
      apiServer.pod.initContainers: [{name: sidecar, image: example.com/sidecar}]
    asserts:
      - equal: {path: spec.template.spec.initContainers, value: [{name: sidecar, image: example.com/sidecar}]}
  - it: stores the audit policy in a Pod annotation
    template: apiserver/deployment.yaml
    set: {apiServer.audit.enabled: true, apiServer.audit.rules: [{level: None}]}
    asserts:
      - equal:
          path: 'spec.template.metadata.annotations["pilothouse.io/audit-policy"]'
          value: '{"apiVersion":"audit.k8s.io/v1","kind":"Policy","omitStages":["RequestReceived"],"rules":[{"level":"None"}]}'
      - contains:
          path: spec.template.spec.volumes
          content:
            name: audit
            downwardAPI:
              items: [{path: policy.json, fieldRef: {fieldPath: "metadata.annotations['pilothouse.io/audit-policy']"}}]
      - contains: {path: "spec.template.spec.containers[0].args", content: --audit-log-path=-}
  - it: keeps the authenticators in the Pod template
    template: apiserver/deployment.yaml
    set:
      apiServer.jwtAuthenticators:
        - issuer: {url: https://login.example.com, audiences: [any]}
          claimMappings: {username: {claim: sub, prefix: ""}}
    asserts:
      - matchRegex:
          path: 'spec.template.metadata.annotations["pilothouse.io/jwt-authenticators"]'
          pattern: '"prefix":"".*login.example.com'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"jwtAuthenticatorsFile":"/etc/pilothouse/authentication/jwt.json"'
  - it: rolls out one Pod at a time
    template: apiserver/deployment.yaml
    asserts:
      - equal: {path: spec.strategy.rollingUpdate, value: {maxSurge: 1, maxUnavailable: 0}}
      - equal: {path: spec.progressDeadlineSeconds, value: 1800}
  - it: passes load balancer settings to the Service
    template: apiserver/services.yaml
    documentIndex: 0
    set:
      apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], loadBalancerClass: example.com/any, annotations: {a: b}, nodePort: 30443}
    asserts:
      - equal: {path: spec.type, value: LoadBalancer}
      - equal: {path: spec.loadBalancerClass, value: example.com/any}
      - equal: {path: "spec.ports[0].nodePort", value: 30443}
      - equal: {path: metadata.annotations, value: {a: b, pilothouse.io/protects: annotations}}
  - it: accepts durations with several units
    template: apiserver/deployment.yaml
    set: {apiServer.shutdown.delay: 1m30s}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"delay":"90s"'
  - it: keeps the keys out of a file backup that excludes other volumes
    template: apiserver/deployment.yaml
    set: {pods.annotations: {backup.velero.io/backup-volumes-excludes: logs}}
    asserts:
      - isSubset:
          path: spec.template.metadata.annotations
          content: {backup.velero.io/backup-volumes-excludes: "runtime,logs"}
