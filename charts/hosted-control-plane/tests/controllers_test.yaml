suite: controllers
release: {name: demo}
tests:
  - it: surges all replicas at once, so that leadership moves only once
    templates:
      - controller-manager/deployment.yaml
      - scheduler/deployment.yaml
      - cloud-controller-manager/deployment.yaml
    set:
      cloudControllerManager: {enabled: true, command: /bin/cloud, image: {repository: example.com/cloud, tag: "1"}}
    asserts:
      - equal: {path: spec.strategy.rollingUpdate, value: {maxSurge: 100%, maxUnavailable: 0}}
