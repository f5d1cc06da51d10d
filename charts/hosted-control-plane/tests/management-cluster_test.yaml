suite: management clusters
templates: [validation/validate.yaml]
release: {name: demo}
tests:
  - it: accepts Kubernetes 1.33
    capabilities: {majorVersion: 1, minorVersion: 33}
    asserts: [{notFailedTemplate: {}}]
  - it: rejects image volumes before 1.35
    capabilities: {majorVersion: 1, minorVersion: 34}
    set: {images.supervisorDelivery: ImageVolume}
    asserts: [{failedTemplate: {errorPattern: Set images.supervisorDelivery to InitContainer}}]
  - it: rejects the port of the k3s API
    # helm-unittest has no field for the suffix of a version.
    capabilities: &k3s {majorVersion: 1, minorVersion: 35.1+k3s1}
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}}
    asserts: [{failedTemplate: {errorPattern: Set apiServer.service.port to a free port}}]
  - it: accepts another port on k3s
    capabilities: *k3s
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], port: 7443}}
    asserts: [{notFailedTemplate: {}}]
  - it: accepts k3s without ServiceLB
    capabilities: *k3s
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], allowK3sAPIPort: true}}
    asserts: [{notFailedTemplate: {}}]
  # Keep this test last: helm-unittest passes its version on to the following suites.
  - it: accepts both on Kubernetes 1.35
    capabilities: {majorVersion: 1, minorVersion: 35}
    set: {images.supervisorDelivery: ImageVolume, apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}}
    asserts: [{notFailedTemplate: {}}]
