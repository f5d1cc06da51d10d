suite: an old Pod serves until a DNS cache of 30 s has expired
templates: [apiserver/deployment.yaml, konnectivity/deployment.yaml]
tests:
  - it: keeps the old konnectivity servers
    template: konnectivity/deployment.yaml
    asserts: [{equal: {path: spec.minReadySeconds, value: 30}}]
  - it: counts both API servers and the shutdown delay
    template: apiserver/deployment.yaml
    asserts: [{equal: {path: spec.minReadySeconds, value: 8}}]
  - it: keeps a single API server longer
    template: apiserver/deployment.yaml
    set: {apiServer.replicas: 1}
    asserts: [{equal: {path: spec.minReadySeconds, value: 15}}]
  - it: adds nothing to a long shutdown delay
    template: apiserver/deployment.yaml
    set: {apiServer.shutdown.delay: 30s}
    asserts: [{notExists: {path: spec.minReadySeconds}}]
