# Settings that the CIS Kubernetes Benchmark asks for beyond the chart's defaults.
# docs/reference/cis-benchmark.md has the result of each check.
#
# Helm replaces lists. If you set `extraArgs` yourself, repeat these arguments.

apiServer:
  audit:
    enabled: true
    rules:
      # The first six rules are the defaults, which leave out probes and Lease renewals.
      - {level: None, nonResourceURLs: [/healthz*, /livez*, /readyz*, /version]}
      - {level: None, users: ["pilothouse:apiserver-supervisor"], nonResourceURLs: [
          /metrics, /debug/api_priority_and_fairness/*]}
      - {level: None, users: ["pilothouse:apiserver-supervisor"], verbs: [get], resources: [
          {group: "", resources: [configmaps], resourceNames: [extension-apiserver-authentication]}]}
      - {level: None, users: ["system:kube-controller-manager", "system:kube-scheduler"], verbs: [update], resources: [
          {group: coordination.k8s.io, resources: [leases]}]}
      - {level: Metadata, verbs: [update], resources: [
          {group: coordination.k8s.io, resources: [leases], resourceNames: [kube-controller-manager, kube-scheduler]}]}
      - {level: None, verbs: [get, update], resources: [{group: coordination.k8s.io, resources: [leases]}]}
      - level: Request
        verbs: [create, update, patch, delete, deletecollection]
        resources: [{group: rbac.authorization.k8s.io}]
      # Bodies can hold credentials, so all other requests are logged without them.
      - {level: Metadata}
  extraArgs:
    # Otherwise the token of a Pod is accepted for a year. Clients must read their token file again.
    - --service-account-extend-token-expiration=false
    - --enable-admission-plugins=AlwaysPullImages,DenyServiceExternalIPs
controllerManager:
  extraArgs:
    - --terminated-pod-gc-threshold=1000
