suite: service meshes
templates:
  - tests/test-control-plane.yaml
  - etcd/statefulset.yaml
  - apiserver/deployment.yaml
  - cluster-bootstrap/deployment.yaml
  - scheduler/deployment.yaml
release: {name: demo}
set:
  pods: {labels: {team: a}, annotations: {note: b}}
tests:
  - it: excludes the components
    templates: [etcd/statefulset.yaml, apiserver/deployment.yaml, cluster-bootstrap/deployment.yaml]
    asserts:
      - isSubset:
          path: spec.template.metadata.labels
          content: {sidecar.istio.io/inject: "false", istio.io/dataplane-mode: none, team: a}
      - isSubset: {path: spec.template.metadata.annotations, content: {linkerd.io/inject: disabled, note: b}}
  - it: excludes the test Pod, which stays a hook and uses no proxy
    template: tests/test-control-plane.yaml
    documentIndex: 1
    asserts:
      - isSubset: {path: metadata.labels, content: {sidecar.istio.io/inject: "false", team: a}}
      - isSubset: {path: metadata.annotations, content: {linkerd.io/inject: disabled, note: b, helm.sh/hook: test}}
      - contains: {path: "spec.initContainers[1].env", content: {name: NO_PROXY, value: "*"}}
  - it: leaves Pods alone on request
    template: scheduler/deployment.yaml
    set: {pods.excludeFromServiceMesh: false}
    asserts:
      - notExists: {path: 'spec.template.metadata.labels["sidecar.istio.io/inject"]'}
