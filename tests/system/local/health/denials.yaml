# A tenant denies one binding of cluster-bootstrap, the operator's manifest and certificate requests.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: deny}
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: ["", rbac.authorization.k8s.io]
        apiVersions: [v1]
        resources: [configmaps, clusterrolebindings]
        resourceNames: [from-operator, "pilothouse:kubelet-clients"]
        operations: [CREATE]
      - apiGroups: [certificates.k8s.io]
        apiVersions: [v1]
        resources: [certificatesigningrequests]
        operations: [CREATE]
  validations:
    - {expression: "false", message: "\e[1m\"tenant\""}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: deny}
spec: {policyName: deny, validationActions: [Deny]}
