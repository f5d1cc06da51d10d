apiVersion: v2
name: hosted-control-plane
description: Runs a highly available Kubernetes control plane as Pods in another Kubernetes cluster
type: application
version: 0.1.0
# The Cargo workspace version. It is the default tag of the Pilothouse images.
appVersion: 0.1.0
kubeVersion: ">=1.33.0-0"
keywords: [kubernetes, control-plane, etcd, hosted-control-plane]
