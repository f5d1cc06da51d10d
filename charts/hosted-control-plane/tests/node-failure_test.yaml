suite: node failure
release: {name: demo}
tests:
  - it: allows evictions if either exposed component has two replicas
    template: certificate-authority/rbac.yaml
    documentSelector: {path: kind, value: Role}
    set: {apiServer.replicas: 1}
    asserts:
      - contains: {path: rules, any: true, content: {resources: [pods/eviction]}}
  - it: allows no eviction with single replicas
    template: certificate-authority/rbac.yaml
    documentSelector: {path: kind, value: Role}
    set: {apiServer.replicas: 1, konnectivity.replicas: 1}
    asserts:
      - notContains: {path: rules, any: true, content: {resources: [pods/eviction]}}
  - it: allows no eviction without budgets
    template: certificate-authority/rbac.yaml
    documentSelector: {path: kind, value: Role}
    set: {podDisruptionBudgets: false}
    asserts:
      - notContains: {path: rules, any: true, content: {resources: [pods/eviction]}}
  - it: allows no eviction if it is turned off
    template: certificate-authority/rbac.yaml
    documentSelector: {path: kind, value: Role}
    set: {certificateAuthority.evictUnreachablePods: false}
    asserts:
      - notContains: {path: rules, any: true, content: {resources: [pods/eviction]}}
  - it: allows no deletion of claims by default
    template: etcd/rbac.yaml
    documentSelector: {path: kind, value: Role}
    asserts:
      - equal: {path: 'rules[?(@.resources[0] == "persistentvolumeclaims")].verbs', value: [get, patch]}
  - it: allows the deletion of claims if lost volumes are replaced
    template: etcd/rbac.yaml
    documentSelector: {path: kind, value: Role}
    set: {etcd.lostVolumeTimeout: 5m}
    asserts:
      - equal: {path: 'rules[?(@.resources[0] == "persistentvolumeclaims")].verbs', value: [get, patch, delete]}
  - it: gives kubelets time to leave a dead API server
    template: controller-manager/deployment.yaml
    set: {apiServer.replicas: 2}
    asserts:
      - contains: {path: "spec.template.spec.containers[0].args", content: --node-monitor-grace-period=60s}
  - it: keeps the operator's grace period
    template: controller-manager/deployment.yaml
    set: {controllerManager.extraArgs: [--node-monitor-grace-period=40s]}
    asserts:
      - notContains: {path: "spec.template.spec.containers[0].args", content: --node-monitor-grace-period=60s}
