suite: nodes
release: {name: demo, namespace: tenant}
templates: [cluster-bootstrap/deployment.yaml]
tests:
  - it: lets nodes join at the first external address, and reserves all names of the control plane
    set:
      apiServer: {externalAddresses: ["api.example.com:443", "[2001:db8::9]"], certSANs: [other.example.com]}
    asserts:
      - contains: {path: &args "spec.template.spec.containers[0].args", content: "--join-address=api.example.com:443"}
      - contains: {path: *args, content: "--reserved-name=2001:db8::9"}
      - contains: {path: *args, content: --reserved-name=other.example.com}
      - contains: {path: *args, content: --reserved-name=demo-kube-apiserver}
  - it: waits for a load balancer instead of publishing the in-cluster address
    set: {apiServer.service.type: LoadBalancer}
    asserts:
      - contains: {path: *args, content: --join-service=demo-kube-apiserver}
      - notContains: {path: *args, content: "--join-address=demo-kube-apiserver.tenant.svc:6443"}
  - it: mirrors the add-on images, and leaves the tag of kube-proxy to the version record
    set: {global.imageRegistry: mirror.example}
    asserts:
      - matchRegex:
          path: &settings spec.template.spec.containers[0].args[?(@ =~ /^--node-settings/)]
          pattern: '"repository":"mirror.example/kube-proxy","tag":""'
  - it: hides variable references in a Corefile from the kubelet
    set: {addons.coreDNS.corefile: $(POD_IP)}
    asserts:
      - matchRegex: {path: *settings, pattern: '"corefile":"\\u0024\(POD_IP\)"'}
