apiVersion: v2
name: standalone-etcd
description: Example of a self-healing three-member etcd that uses only the etcd supervisor of Pilothouse
type: application
version: 0.1.0
kubeVersion: ">=1.33.0-0"
