# What all control planes share. A change under `chart` or `values` reaches the tenants wave by wave.
# See docs/fleet.md.

# argo-cd or flux.
tool: argo-cd

# Where the tool finds this folder.
git:
  url: https://git.example/platform.git
  branch: main
  path: fleet
  # For Flux: the Secret in the namespace flux-system with the credentials. Empty for a public repository.
  secret: git

# The release of Pilothouse.
chart:
  # Without oci://.
  repository: registry.example/team
  version: 0.1.0
  # For Flux: a pull Secret for the chart in the namespace flux-system. Empty for a public registry.
  pullSecret: registry

# Such as example.com. The tenant NAME owns the host names below NAME in this domain.
domain: TENANT_DOMAIN

# The tenants that own other domains, addresses or backup prefixes, for example
# {acme.example.org: acme, "s3://old-backups/production": acme}.
owners: {}

# The size of each tenant whose file names none: small, default, medium or large. Each is a file in sizes/,
# whose values override those below.
size: default

# Values of the chart hosted-control-plane. Copy OIDC, monitoring and the priority class from its
# values-starter.yaml. {{ .Release.Name }} stands for the tenant's name, and {{ .Release.Namespace }} for
# its namespace.
values:
  # Both versions are required, so that a newer chart changes neither.
  kubernetesVersion: 1.37.2
  etcd:
    version: 3.7.5

  # The range that the network plugin in manifests/ expects.
  network:
    podSubnets: [10.244.0.0/16]

  # All tenants share one Gateway. Point a wildcard DNS record of the domain at it.
  apiServer:
    externalAddresses: ["api.{{ .Release.Name }}.TENANT_DOMAIN"]
    tlsRoute:
      enabled: true
      parentRefs: [{name: shared, namespace: gateways, sectionName: passthrough}]
  konnectivity:
    externalAddress: tunnel.{{ .Release.Name }}.TENANT_DOMAIN
  addons:
    apiServerProxy:
      externalAddress: pods.{{ .Release.Name }}.TENANT_DOMAIN

  backup:
    # It begins with your bucket, such as s3://backups.
    url: STORE_URL/{{ .Release.Name }}?region=eu-west-1
    # The public key from age-keygen. You cannot restore without the private key.
    recipients: [AGE_PUBLIC_KEY]
    credentialsSecret: backup-credentials

  images:
    pullSecrets: [registry]

  # Objects for each tenant's namespace. These two let the External Secrets Operator create the Secrets above.
  extraObjects:
    backup-credentials:
      apiVersion: external-secrets.io/v1
      kind: ExternalSecret
      metadata: {name: backup-credentials}
      spec:
        secretStoreRef: {kind: ClusterSecretStore, name: platform}
        dataFrom: [{extract: {key: backup-credentials}}]
    pull-secret:
      apiVersion: external-secrets.io/v1
      kind: ExternalSecret
      metadata: {name: registry}
      spec:
        secretStoreRef: {kind: ClusterSecretStore, name: platform}
        data: [{secretKey: config, remoteRef: {key: registry}}]
        target:
          template:
            type: kubernetes.io/dockerconfigjson
            data: {.dockerconfigjson: "{{ .config }}"}
