suite: the cluster's name and the cloud provider's accounts
release: {name: demo, namespace: red}
set:
  cloudControllerManager: {enabled: true, command: /ccm, image: {repository: ccm, tag: v1}}
tests:
  - it: has a default that must never change
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=clusterName=/)]
          pattern: '"demo-2afe424c"'
        template: cloud-controller-manager/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=clusterName=/)]
          pattern: '"demo-2afe424c"'
        template: controller-manager/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=clusterName=/)]
          pattern: '"demo-2afe424c"'
        template: cluster-bootstrap/deployment.yaml
  - it: has another default in another namespace
    release: {namespace: blue}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=clusterName=/)]
          pattern: '"demo-11b99636"'
        template: cloud-controller-manager/deployment.yaml
  - it: rejects a restore that could rename the cluster
    set: {restore: &restore {url: "s3://backups/demo", identitySecret: identity, cluster: blue.demo}}
    template: validation/validate.yaml
    asserts: [{failedTemplate: {errorPattern: "Set clusterName .* blue.demo is demo-11b99636"}}]
  - it: keeps a given name in a restore
    set: {restore: *restore, clusterName: shop}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=clusterName=/)]
          pattern: '"shop"'
        template: cloud-controller-manager/deployment.yaml
  - it: passes an empty list of accounts instead of the default
    set: {cloudControllerManager.serviceAccounts: []}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=cloudControllerManager=/)]
          pattern: '"enabled":true,"serviceAccounts":\[\]'
        template: cluster-bootstrap/deployment.yaml
