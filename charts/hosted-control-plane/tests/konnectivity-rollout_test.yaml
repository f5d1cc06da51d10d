suite: old konnectivity servers wait only for a load balancer
templates: [konnectivity/deployment.yaml]
tests:
  - it: waits for the health checks of a load balancer
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}}
    asserts: [{equal: {path: spec.minReadySeconds, value: 30}}]
  - it: does not wait behind a cluster IP
    asserts: [{notExists: {path: spec.minReadySeconds}}]
