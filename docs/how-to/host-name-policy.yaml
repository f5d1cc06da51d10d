# Keeps a tenant from claiming the host names of another tenant on a shared router. In a namespace
# with the label pilothouse.io/tenant, all names must end in .NAMESPACE.example.com.
# Replace the domain, and apply this file as an administrator of the management cluster.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tenant-host-names
spec:
  matchConstraints:
    namespaceSelector:
      matchExpressions: [{key: pilothouse.io/tenant, operator: Exists}]
    resourceRules:
      - apiGroups: [gateway.networking.k8s.io, networking.k8s.io]
        apiVersions: ["*"]
        resources: [tlsroutes, httproutes, grpcroutes, ingresses]
        operations: [CREATE, UPDATE]
  variables:
    - name: suffix
      expression: "'.' + request.namespace + '.example.com'"
    - name: hosts
      expression: >-
        request.resource.resource == 'ingresses'
        ? dyn(object).spec.?rules.orValue([]).map(rule, rule.?host.orValue(''))
        : dyn(object).spec.?hostnames.orValue([])
  validations:
    - expression: size(variables.hosts) > 0 && variables.hosts.all(host, host.endsWith(variables.suffix))
      messageExpression: >-
        'Set host names that end in ' + variables.suffix + ' in apiServer.externalAddresses, '
        + 'konnectivity.externalAddress and addons.apiServerProxy.externalAddress.'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tenant-host-names
spec:
  policyName: tenant-host-names
  validationActions: [Deny]
