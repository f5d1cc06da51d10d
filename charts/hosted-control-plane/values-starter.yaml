## The values of one control plane. Keep your copy in version control.
## Unedited, this file gives a control plane without an external address and without a backup.
## For production, uncomment the lines with a single "#", and replace the examples.
## The chart rejects the placeholders in capital letters.
## Never repeat a section such as etcd, because Helm uses only the last one.
## docs/install.md creates the Secret and the priority class.

## Without a version, the chart's default applies, but never starts a minor upgrade.
kubernetesVersion: 1.37.2
etcd:
  version: 3.7.5
  ## Choose fast disks, in a class that can expand. Empty means the default StorageClass.
  storage: {className: "", size: 10Gi}

network:
  ## Cannot be changed later.
  serviceSubnets: [10.96.0.0/16]

apiServer:
  replicas: 2

  ## A private load balancer for nodes and users, on ports 6443 and 8132.
  ## Keep only your cloud's annotations. Another cloud needs its own, or the address is public.
  ## No cloud has been tested.
  # service:
    # type: LoadBalancer
    ## Required: the networks of your nodes and users, such as 10.0.0.0/8.
    ## Some load balancers ignore this list, such as Hetzner's.
    # loadBalancerSourceRanges: [CLIENT_CIDR]
    # annotations:
      ## EKS with the AWS Load Balancer Controller 2.6 or later. A public scheme is "internet-facing".
      # service.beta.kubernetes.io/aws-load-balancer-type: external
      # service.beta.kubernetes.io/aws-load-balancer-scheme: internal
      # service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: instance
      # service.beta.kubernetes.io/aws-load-balancer-attributes: load_balancing.cross_zone.enabled=true
      # service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: preserve_client_ip.enabled=false
      ## GKE. Without this annotation, the address is public.
      # networking.gke.io/load-balancer-type: Internal
      ## AKS. Without the first annotation, the address is public.
      # service.beta.kubernetes.io/azure-load-balancer-internal: "true"
      # service.beta.kubernetes.io/azure-deny-all-except-load-balancer-source-ranges: "true"
  ## Your DNS name for the load balancer. You can create its record after the install.
  # externalAddresses: [API_HOST]

  ## OIDC. Without the prefixes, the provider could put a user into system:masters.
  # jwtAuthenticators:
    # - issuer: {url: "https://login.example.com", audiences: [kubernetes]}
      # claimMappings:
        # username: {claim: sub, prefix: "oidc:"}
        # groups: {claim: groups, prefix: "oidc:"}

## A continuous backup. Give each control plane its own prefix, credentials and key.
# backup:
  ## For example, s3://backups/demo?region=eu-west-1. For other stores, see docs/backup.md.
  # url: STORE_URL
  ## The public key from age-keygen. You cannot restore without the private key.
  # recipients: [AGE_PUBLIC_KEY]
  # credentialsSecret: backup-credentials

## Monitoring by kube-prometheus-stack, here the release "prometheus" in the namespace "monitoring".
# podMonitor: {enabled: true, labels: {release: prometheus}}
# prometheusRule: {enabled: true, labels: {release: prometheus}}
# networkPolicies:
  # metricsFrom:
    # - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
## One dashboard shows all control planes, so enable it in one release only.
# grafanaDashboard: {enabled: true}

# pods:
  ## Without a priority class, other Pods can preempt the control plane.
  # priorityClassName: hosted-control-plane
  ## Tolerate the loss of any one node. Needs three nodes.
  # spreadOverNodes: DoNotSchedule

## For a private registry, add `global: {imagePullSecrets: [registry]}`.
