suite: etcd's volumes
release: {name: demo, namespace: tenant}
tests:
  - it: gives Argo CD an ordinary Job whose name follows the storage
    template: etcd/storage.yaml
    documentSelector: {path: kind, value: Job}
    asserts:
      - notExists: {path: 'metadata.annotations["helm.sh/hook"]'}
      - matchRegex: {path: metadata.name, pattern: "^demo-etcd-storage-[0-9a-f]{8}$"}
  - it: runs no hook in an upgrade that finds no other template
    template: etcd/storage.yaml
    release: {upgrade: true}
    asserts:
      - equal: {path: 'metadata.annotations["helm.sh/hook"]', value: pre-rollback}
  - it: lets etcd delete claims with consent for this storage
    template: etcd/rbac.yaml
    documentSelector: {path: kind, value: Role}
    set: {etcd.storage: {size: 20Gi, className: fast}, acceptedChanges: [replace-volumes/fast/20Gi]}
    asserts:
      - contains: {path: 'rules[?(@.resources[0] == "persistentvolumeclaims")].verbs', content: delete}
  - it: ignores a consent for other storage
    template: etcd/rbac.yaml
    documentSelector: {path: kind, value: Role}
    set: {etcd.storage: {size: 30Gi, className: fast}, acceptedChanges: [replace-volumes/fast/20Gi]}
    asserts:
      - notContains: {path: 'rules[?(@.resources[0] == "persistentvolumeclaims")].verbs', content: delete}
  - it: makes Argo CD notice a change inside a custom resource
    template: anchor.yaml
    set: {podMonitor.enabled: true}
    asserts:
      - exists: {path: 'metadata.annotations["pilothouse.io/values-revision"]'}
