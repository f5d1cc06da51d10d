# Settings that the CIS Kubernetes Benchmark asks for beyond the chart's defaults.
# docs/reference/cis-benchmark.md has the result of each check.
#
# Helm replaces lists. If you set `apiServer.extraArgs` yourself, repeat these arguments.

apiServer:
  audit:
    enabled: true
    rules:
      - {level: None, nonResourceURLs: [/healthz*, /livez*, /readyz*, /version]}
      # Leader election and node heartbeats would make up most of the log.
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
