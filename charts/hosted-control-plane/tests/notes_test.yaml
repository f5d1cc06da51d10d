suite: NOTES.txt
templates: [NOTES.txt]
release: {name: demo, namespace: tenants}
tests:
  - it: suggests an upgrade command with a values file
    asserts:
      - matchRegexRaw: {pattern: "helm upgrade demo CHART --namespace tenants --version [^ ]+ --reset-values -f demo.yaml"}
  - it: explains how to watch, connect and test
    asserts:
      - matchRegexRaw: {pattern: "pilothouse status --namespace tenants --release demo --watch"}
      - matchRegexRaw: {pattern: "kubectl --namespace tenants wait secret/demo-kubeconfig --for=create"}
      - matchRegexRaw:
          pattern: "get secret demo-kubeconfig --output=jsonpath='\\{.data.value\\}' \\| base64 --decode > demo.kubeconfig"
      - matchRegexRaw: {pattern: "port-forward deployment/demo-kube-apiserver 6443:https"}
      - matchRegexRaw: {pattern: "helm test demo --namespace tenants"}
  - it: explains which state is kept and how to delete it
    asserts:
      - matchRegexRaw: {pattern: "etcd's volumes, the CA and key Secrets"}
      - matchRegexRaw:
          pattern: "--for=delete configmap/demo-anchor &&\n.* delete persistentvolumeclaims --selector app.kubernetes.io/instance=demo,app.kubernetes.io/component=etcd"
      - matchRegexRaw:
          pattern: "delete secrets demo-ca-cluster demo-ca-etcd demo-ca-etcd-peer demo-ca-front-proxy demo-ca-internal demo-keys-service-account demo-keys-encryption --ignore-not-found &&\n"
      - matchRegexRaw: {pattern: "delete configmap demo-etcd-record demo-settings-record demo-version-record\n"}
      - matchRegexRaw: {pattern: "Reinstall with etcd.replicas=3 or more"}
      - notMatchRegexRaw: {pattern: "WARNING"}
  - it: says that an uninstall deletes the data if state is not kept
    values: [../values-small.yaml]
    asserts:
      - matchRegexRaw: {pattern: "deletes all data, CAs and keys"}
  - it: warns if etcd's memory is less than four times its quota
    set: {etcd.quota: 4Gi}
    asserts:
      - matchRegexRaw: {pattern: "WARNING: etcd's memory limit \\(4Gi\\) may be too low"}
  - it: has a small preset whose memory holds its quota
    values: [../values-small.yaml]
    asserts: [{notMatchRegexRaw: {pattern: "may be too low"}}]
  - it: has a large preset whose memory holds its quota
    values: [../values-large.yaml]
    asserts: [{notMatchRegexRaw: {pattern: "WARNING"}}]
  - it: mentions leftover volumes if state is not kept
    set: {keepStateOnUninstall: false}
    asserts:
      - matchRegexRaw:
          pattern: "--for=delete configmap/demo-anchor &&\n.* delete persistentvolumeclaims --selector app.kubernetes.io/instance=demo,app.kubernetes.io/component=etcd\n"
      - notMatchRegexRaw: {pattern: "delete secrets"}
  - it: names the kubelet's flag for a cloud controller manager
    set: {cloudControllerManager: {enabled: true, command: /ccm, image: {repository: ccm, tag: v1}}}
    asserts: [{matchRegexRaw: {pattern: "--cloud-provider=external"}}]
  - it: waits for the load balancer's address
    set: {apiServer.service.type: LoadBalancer}
    asserts:
      - matchRegexRaw: {pattern: "wait service/demo-kube-apiserver --for=jsonpath='\\{.status.loadBalancer.ingress\\}'"}
  - it: does not wait for the load balancer if an address is configured
    set: {apiServer.service.type: LoadBalancer, apiServer.externalAddresses: [api.example.com]}
    asserts:
      - notMatchRegexRaw: {pattern: "loadBalancer.ingress"}
