suite: external etcd
release: {name: demo, namespace: tenant}
set:
  etcd.external: {endpoints: ["https://etcd.example:2379"], prefix: /demo, secretName: client}
tests:
  - it: renders no etcd
    templates: [etcd/statefulset.yaml, etcd/services.yaml, etcd/rbac.yaml, etcd/policies.yaml]
    asserts:
      - hasDocuments: {count: 0}
  - it: gives the API servers the prefix, the certificate and the cluster record
    template: apiserver/deployment.yaml
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: '--set-json=etcd={"external":{"endpoints":["https://etcd.example:2379"],"prefix":"/demo"}}'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=state=/)]
          pattern: '"clusterRecord":\{"object":"demo-etcd-record"'
      - contains: {path: spec.template.spec.volumes, content: {name: etcd-client, secret: {secretName: client}}}
  - it: lets the API servers write the cluster record
    template: apiserver/rbac.yaml
    documentSelector: {path: kind, value: Role}
    asserts:
      - contains: {path: rules, any: true, content: {resourceNames: [demo-version-record, demo-etcd-record]}}
  - it: has no alerts for etcd
    template: monitoring/prometheusrule.yaml
    set: {podMonitor.enabled: true, prometheusRule.enabled: true}
    asserts:
      - notContains: {path: spec.groups, any: true, content: {name: pilothouse.etcd}}
  - it: says who must compact
    template: NOTES.txt
    asserts:
      - matchRegexRaw: {pattern: --auto-compaction-retention}
      - notMatchRegexRaw: {pattern: 'persistentvolumeclaims|backup\.url|members'}
  - it: rejects settings of etcd's Pods
    template: validation/validate.yaml
    set: {etcd.storage.className: fast}
    asserts:
      - failedTemplate: {errorPattern: etcd.storage.className needs an etcd that the chart runs}
  - it: does not describe the members of a preset
    template: NOTES.txt
    values: [../values-small.yaml]
    set: {keepStateOnUninstall: true}
    asserts:
      - notMatchRegexRaw: {pattern: single member|etcd\.replicas}
      - matchRegexRaw: {pattern: --auto-compaction-retention}
