suite: certificate-authority
release: {name: demo, namespace: tenant}
tests:
  - it: creates no cluster-wide object by default
    template: certificate-authority/token-review.yaml
    asserts:
      - hasDocuments: {count: 0}
  - it: allows only TokenReviews, and only to the certificate-authority
    template: certificate-authority/token-review.yaml
    set: {certificateAuthority.tokenReview.enabled: true}
    asserts:
      - equal: {path: metadata.name, value: "pilothouse:tenant:demo-certificate-authority"}
      - documentIndex: 0
        equal:
          path: rules
          value: [{apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}]
      - documentIndex: 1
        equal:
          path: subjects
          value: [{kind: ServiceAccount, name: demo-certificate-authority, namespace: tenant}]
  - it: leaves the ClusterRole to an administrator on request
    template: certificate-authority/token-review.yaml
    set: {certificateAuthority.tokenReview: {enabled: true, createClusterRole: false}}
    asserts:
      - hasDocuments: {count: 0}
  - it: passes the verification mode and the admin kubeconfig number
    template: certificate-authority/deployment.yaml
    set: {certificateAuthority.tokenReview.enabled: true, certificateAuthority.rotation.adminKubeconfig: 3}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=certificateAuthority=/)]
          pattern: '"tokenReview":{"enabled":true}'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=certificateAuthority=/)]
          pattern: '"adminKubeconfig":3'
  - it: does not wait for nodes if the operator says so
    template: certificate-authority/deployment.yaml
    set: {nodes.delayCARotation: false}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=nodes=/)]
          pattern: '"delayCARotation":false'
