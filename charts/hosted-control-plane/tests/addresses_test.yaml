suite: external addresses
templates: [certificate-authority/deployment.yaml, cluster-bootstrap/deployment.yaml]
release: {name: demo}
tests:
  - it: uses the Service's address by default
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"externalAddresses":\[\]'
        template: certificate-authority/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"port":6443,"service":"demo-kube-apiserver"}'
        template: cluster-bootstrap/deployment.yaml
  - it: adds the node port to host names and IPs
    set:
      apiServer.service: {type: NodePort, nodePort: 30443}
      apiServer.externalAddresses: [api.example.com, 192.0.2.1]
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"api.example.com:30443"'
        template: certificate-authority/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"addresses":\["192.0.2.1"'
        template: cluster-bootstrap/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"port":30443}'
        template: cluster-bootstrap/deployment.yaml
  - it: resolves host names if there are no IPs
    set:
      apiServer.service: {type: NodePort, nodePort: 30443}
      apiServer.externalAddresses: [api.example.com, api.example.org, "api.example.net:443"]
    template: cluster-bootstrap/deployment.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"names":\["api.example.com","api.example.org"\],'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"port":30443}'
  - it: uses the load balancer until a host name resolves
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}, apiServer.externalAddresses: ["api.example.com:443"]}
    template: cluster-bootstrap/deployment.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"names":\["api.example.com"\],"port":443,"service":"demo-kube-apiserver"}'
  - it: prefers IPs to host names as endpoints
    set: {apiServer.externalAddresses: ["api.example.com:443", "192.0.2.1:6444", "192.0.2.2:6444"]}
    template: cluster-bootstrap/deployment.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"addresses":\["192.0.2.1"'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"addresses":\["192.0.2.1","192.0.2.2"\],"port":6444}'
  - it: does not use loopback addresses as endpoints
    set: {apiServer.externalAddresses: [localhost, 127.0.0.1, "[::1]:6443"]}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"localhost:6443"'
        template: certificate-authority/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"port":6443,"service":"demo-kube-apiserver"}'
        template: cluster-bootstrap/deployment.yaml
  - it: accepts IPv6 addresses with and without a port
    set: {apiServer.externalAddresses: ["[2001:db8::1]:443", "[2001:db8::2]"]}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"\[2001:db8::1\]:443"'
        template: certificate-authority/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=apiServer=/)]
          pattern: '"\[2001:db8::2\]:6443"'
        template: certificate-authority/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"addresses":\["2001:db8::1"'
        template: cluster-bootstrap/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"port":443}'
        template: cluster-bootstrap/deployment.yaml
