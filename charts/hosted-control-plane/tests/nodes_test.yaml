suite: nodes
release: {name: demo, namespace: tenant}
templates: [cluster-bootstrap/deployment.yaml]
tests:
  - it: lets nodes join at the first external address, and reserves all names of the control plane
    set:
      apiServer: {externalAddresses: ["api.example.com:443", "[2001:db8::9]"], certSANs: [other.example.com]}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"join":{"address":"api.example.com:443"}'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"reservedNames":.*"2001:db8::9"'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"reservedNames":.*"other.example.com"'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"reservedNames":.*"demo-kube-apiserver"'
  - it: waits for a load balancer instead of publishing the in-cluster address
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"join":{"service":"demo-kube-apiserver"}'
  - it: mirrors the add-on images, and leaves the tag of kube-proxy to the version record
    set: {global.imageRegistry: mirror.example}
    asserts:
      - matchRegex:
          path: &settings spec.template.spec.containers[0].args[?(@ =~ /^--set-json=addons=/)]
          pattern: '"repository":"mirror.example/kube-proxy"}'
  - it: hides variable references in a Corefile from the kubelet
    set: {addons.coreDNS.corefile: $(POD_IP)}
    asserts:
      - matchRegex: {path: *settings, pattern: '"corefile":"\\u0024\(POD_IP\)"'}
