images:
  supervisor: localhost/pilothouse/etcd-supervisor:0.1.0
  etcd: registry.k8s.io/etcd:3.7.5-0
# Secrets with tls.crt, tls.key and ca.crt. Each certificate needs the names *.RELEASE.NAMESPACE.svc
# and 127.0.0.1, and the usages "server auth" and "client auth".
serverSecret: etcd-server
# Use a separate CA for this Secret. Every certificate from that CA can act as a member.
peerSecret: etcd-peer
# How long the members keep trusting a CA after a Secret has replaced it.
caOverlap: 20m
storage: 1Gi
# Database size at which etcd rejects writes. Leave 20% of the volume, and at least 400Mi, free.
quota: 512Mi
# Resources of each member. The memory limit should be four times the quota.
resources:
  requests: {cpu: 100m, memory: 192Mi}
  limits: {memory: 2Gi}
