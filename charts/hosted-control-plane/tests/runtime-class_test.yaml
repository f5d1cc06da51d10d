suite: etcd under a runtime class
templates: [etcd/statefulset.yaml]
tests:
  - it: has the hosts file and the short settle time without a class
    asserts:
      - contains: &mount
          path: spec.template.spec.containers[0].volumeMounts
          content: {name: supervisor, mountPath: /etc/hosts, subPath: hosts}
      - contains: &setting
          path: spec.template.spec.containers[0].args
          content: '--set-json=instance={"hostsFile":"/etc/hosts"}'
      - matchRegex:
          path: &etcd spec.template.spec.containers[0].args[?(@ =~ /^--set-json=etcd=/)]
          pattern: '"updateSettleTime":"8s"'
  - it: waits for DNS caches instead with a class
    set: {etcd.pod.runtimeClassName: kata}
    asserts:
      - notContains: *mount
      - notContains: *setting
      - matchRegex: {path: *etcd, pattern: '"updateSettleTime":"15s"'}
  - it: keeps a longer settle time
    set: {pods.runtimeClassName: kata, etcd.updateSettleTime: 1m}
    asserts:
      - matchRegex: {path: *etcd, pattern: '"updateSettleTime":"60s"'}
  - it: ignores the class of another component
    set: {apiServer.pod.runtimeClassName: kata}
    asserts:
      - contains: *mount
