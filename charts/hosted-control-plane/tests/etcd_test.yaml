suite: etcd
templates: [etcd/statefulset.yaml, etcd/services.yaml, etcd/policies.yaml, etcd/rbac.yaml, etcd/preflight.yaml]
release: {name: demo}
tests:
  - it: tries the template of a single member without its volume and its Services
    template: etcd/preflight.yaml
    documentIndex: 0
    set: {etcd.replicas: 1}
    asserts:
      - contains: {path: spec.template.spec.volumes, content: {name: data, emptyDir: {sizeLimit: 256Mi}}}
      - isSubset: {path: spec.template.metadata.labels, content: {app.kubernetes.io/component: etcd-preflight}}
  - it: keeps the sidecar of a service mesh out of the preflight Job
    template: etcd/preflight.yaml
    documentIndex: 0
    set: {etcd.replicas: 1, pods.annotations: {linkerd.io/inject: enabled}}
    asserts:
      - isSubset: {path: spec.template.metadata.labels, content: {sidecar.istio.io/inject: "false"}}
      - isSubset: {path: spec.template.metadata.annotations, content: {linkerd.io/inject: disabled}}
  - it: does not wait for a preflight Job that is turned off
    template: etcd/statefulset.yaml
    set: {etcd.replicas: 1, etcd.preflight: false}
    asserts:
      - notExists: {path: 'metadata.annotations["pilothouse.io/preflight-job"]'}
  - it: starts members in parallel and retains their volumes
    template: etcd/statefulset.yaml
    asserts:
      - equal: {path: spec.podManagementPolicy, value: Parallel}
      - equal: {path: spec.updateStrategy, value: {type: OnDelete}}
      - notExists: {path: spec.minReadySeconds}
      - equal: {path: spec.replicas, value: 3}
      - equal: {path: spec.persistentVolumeClaimRetentionPolicy, value: {whenScaled: Retain, whenDeleted: Retain}}
      - equal: {path: spec.template.spec.terminationGracePeriodSeconds, value: 120}
      - notExists: {path: spec.template.spec.tolerations}
  - it: never lets Kubernetes delete the volumes without consent
    template: etcd/statefulset.yaml
    set: {keepStateOnUninstall: false}
    asserts:
      - equal: {path: spec.persistentVolumeClaimRetentionPolicy, value: {whenScaled: Retain, whenDeleted: Retain}}
  - it: keeps claims and selectors independent of the chart version
    template: etcd/statefulset.yaml
    chart: {version: 9.9.9, appVersion: 9.9.9}
    asserts:
      - equal:
          path: spec.volumeClaimTemplates[0].metadata.labels
          value: &fixed
            app.kubernetes.io/name: hosted-control-plane
            app.kubernetes.io/instance: demo
            app.kubernetes.io/component: etcd
      - equal: {path: spec.selector.matchLabels, value: *fixed}
  - it: sets apiVersion and kind in the claim template
    template: etcd/statefulset.yaml
    asserts:
      - equal: {path: "spec.volumeClaimTemplates[0].apiVersion", value: v1}
      - equal: {path: "spec.volumeClaimTemplates[0].kind", value: PersistentVolumeClaim}
  - it: omits the storage class by default
    template: etcd/statefulset.yaml
    asserts:
      - notExists: {path: "spec.volumeClaimTemplates[0].spec.storageClassName"}
  - it: passes the quota and shutdown timing
    template: etcd/statefulset.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=etcd=/)]
          pattern: '"quota":"1Gi"'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=etcd=/)]
          pattern: '"maxShutdownDelay":"85s"'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=etcd=/)]
          pattern: '"shutdownTimeout":"25s"'
  - it: hides unready members from clients
    template: etcd/services.yaml
    documentIndex: 0
    asserts:
      - notExists: {path: spec.publishNotReadyAddresses}
  - it: publishes unready members to peers
    template: etcd/services.yaml
    documentIndex: 1
    asserts:
      - equal: {path: spec.publishNotReadyAddresses, value: true}
      - equal: {path: spec.clusterIP, value: None}
  - it: protects quorum during node drains
    template: etcd/policies.yaml
    documentIndex: 0
    asserts:
      - isKind: {of: PodDisruptionBudget}
      - equal: {path: spec.unhealthyPodEvictionPolicy, value: IfHealthyBudget}
  - it: has no disruption budget with one member
    template: etcd/policies.yaml
    set: {etcd.replicas: 1}
    asserts:
      - hasDocuments: {count: 1}
      - isKind: {of: NetworkPolicy}
  - it: is not pruned by Argo CD
    template: etcd/statefulset.yaml
    asserts:
      - equal: {path: 'metadata.annotations["argocd.argoproj.io/sync-options"]', value: Prune=false}
