# A fake of kindnet. It configures the same plugin, but does not enforce NetworkPolicies.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kindnet-fake, namespace: kube-system}
spec:
  selector:
    matchLabels: {app: kindnet-fake}
  template:
    metadata:
      labels: {app: kindnet-fake}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists}]
      volumes: [{name: cni, hostPath: {path: /etc/cni/net.d}}]
      containers:
        - name: configure
          image: pilothouse.test/busybox:1
          volumeMounts: [{name: cni, mountPath: /cni}]
          command: [sh, -c, 'echo "$0" > /cni/10-pods.conflist && sleep 1d']
          args:
            - >-
              {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipMasq": true, "ipam":
              {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
