suite: etcd under a runtime class
templates: [etcd/statefulset.yaml]
tests:
  - it: has the hosts file without a class
    asserts:
      - contains: &mount
          path: spec.template.spec.containers[0].volumeMounts
          content: {name: supervisor, mountPath: /etc/hosts, subPath: hosts}
      - contains: &setting
          path: spec.template.spec.containers[0].args
          content: '--set-json=instance={"hostsFile":"/etc/hosts"}'
  - it: mounts no subPath with a class
    set: {etcd.pod.runtimeClassName: kata}
    asserts:
      - notContains: *mount
      - notContains: *setting
  - it: ignores the class of another component
    set: {apiServer.pod.runtimeClassName: kata}
    asserts:
      - contains: *mount
  - it: runs nothing from an emptyDir with an image volume
    set: {images.supervisorDelivery: ImageVolume}
    asserts:
      - exists: &image
          path: spec.template.spec.volumes[?(@.name=="supervisor")].image
      - contains:
          path: spec.template.spec.containers[0].volumeMounts
          content: {name: hosts, mountPath: /etc/hosts, subPath: hosts}
      - equal:
          path: spec.template.spec.initContainers[0].volumeMounts
          value: [{name: hosts, mountPath: /pilothouse}]
  - it: has no init container with a class and an image volume
    set: {images.supervisorDelivery: ImageVolume, etcd.pod.runtimeClassName: kata}
    asserts:
      - exists: *image
      - notExists: {path: spec.template.spec.initContainers}
