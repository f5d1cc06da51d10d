suite: autoscalers
release: {name: demo}
tests:
  - it: leaves the number of API servers to an autoscaler
    template: apiserver/deployment.yaml
    values: [scenarios/autoscaled.yaml]
    asserts:
      - notExists: {path: spec.replicas}
  - it: gives kubelets the time to leave an autoscaled API server
    template: controller-manager/deployment.yaml
    values: [scenarios/autoscaled.yaml]
    asserts:
      - contains: {path: "spec.template.spec.containers[0].args", content: --node-monitor-grace-period=60s}
  - it: removes an autoscaled Deployment in a pause
    template: apiserver/deployment.yaml
    values: [scenarios/autoscaled.yaml]
    set: {paused: true}
    asserts: [{hasDocuments: {count: 0}}]
  - it: rejects an autoscaler with hibernation
    template: validation/validate.yaml
    values: [scenarios/autoscaled.yaml]
    set: {hibernation.after: 1h}
    asserts: [{failedTemplate: {errorPattern: apiServer.autoscaled}}]
  - it: rejects a missing replica count
    template: validation/validate.yaml
    set: {etcd.replicas: null}
    asserts: [{failedTemplate: {errorPattern: etcd.replicas}}]
  - it: adds the supervisor to the user's disposable volumes
    template: etcd/statefulset.yaml
    set: {pods.annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: logs}}
    asserts:
      - isSubset:
          path: spec.template.metadata.annotations
          content:
            backup.velero.io/backup-volumes-excludes: runtime
            cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: "supervisor,logs"
