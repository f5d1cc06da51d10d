apiVersion: v2
name: etcd-and-api-server
description: Example of a custom chart that uses Pilothouse images to run a Kubernetes API without controllers or nodes
type: application
version: 0.1.0
kubeVersion: ">=1.33.0-0"
