suite: Cluster API
release: {name: demo, namespace: red}
set: {clusterAPI.enabled: true}
tests:
  - it: needs the CRD
    template: validation/validate.yaml
    asserts:
      - failedTemplate: {errorPattern: "apply the chart's cluster-api-crd.yaml"}
  - it: rejects hibernation
    template: validation/validate.yaml
    capabilities: &crd {apiVersions: [controlplane.pilothouse.io/v1alpha1/PilothouseControlPlane]}
    set: {hibernation.after: 1h}
    asserts:
      - failedTemplate: {errorPattern: would never sleep. Remove hibernation.after}
  - it: keeps an imported CA key away from Cluster API
    template: validation/validate.yaml
    capabilities: *crd
    set: {import.secretName: demo-ca}
    asserts:
      - failedTemplate: {errorPattern: must not hold the CA key}
  - it: leaves the endpoint to cluster-bootstrap, and lets the bootstrap provider read it
    template: cluster-api.yaml
    capabilities: *crd
    set: {kubernetesVersion: 1.36.3, clusterAPI.bootstrapServiceAccount: providers/kubeadm}
    asserts:
      - equal: {path: spec, value: {version: v1.36.3}}
        documentIndex: 0
      - equal: {path: subjects, value: [{kind: ServiceAccount, name: kubeadm, namespace: providers}]}
        documentIndex: 2
  - it: keeps Machines at the emulated version
    template: cluster-api.yaml
    capabilities: *crd
    set: {kubernetesVersion: 1.37.2, emulatedVersion: 1.36.3}
    asserts: [{equal: {path: spec.version, value: v1.36.3}, documentIndex: 0}]
