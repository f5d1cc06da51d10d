suite: routes, Services and konnectivity
release: {name: demo}
capabilities:
  apiVersions: [gateway.networking.k8s.io/v1/TLSRoute]
tests:
  - it: routes the API and konnectivity by host name
    set: &routed
      apiServer.externalAddresses: [API.example.com, 192.0.2.1]
      apiServer.endpointAddresses: ["192.0.2.9:30443"]
      apiServer.tlsRoute: {enabled: true, parentRefs: [{name: shared}]}
      konnectivity.externalAddress: tunnel.example.com
    template: routes.yaml
    asserts:
      - hasDocuments: {count: 2}
      - equal: {path: spec.hostnames, value: [tunnel.example.com]}
        documentIndex: 0
      - equal: {path: "spec.rules[0].backendRefs", value: [{name: demo-konnectivity, port: 8132}]}
        documentIndex: 0
      - equal: {path: spec.hostnames, value: [api.example.com]}
        documentIndex: 1
  - it: gives Pods another address than the router
    set: *routed
    template: cluster-bootstrap/deployment.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"addresses":\["192.0.2.9"\]'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"port":30443'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"konnectivity":{"address":"tunnel.example.com:443"}'
  - it: gives Pods the load balancer of a routed API
    set:
      apiServer:
        externalAddresses: [api.example.com]
        ingress: {enabled: true}
        service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], port: 443}
      konnectivity.externalAddress: tunnel.example.com
    template: cluster-bootstrap/deployment.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"endpoints":{"port":443,"service":"demo-kube-apiserver"}'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"port":443'
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=peers=/)]
          pattern: '"url":"https://demo-kube-apiserver.NAMESPACE.svc:443"'
  - it: puts konnectivity on the next node port
    set: {apiServer.service: {type: NodePort, nodePort: 30443}, apiServer.externalAddresses: ["[2001:db8::1]"]}
    asserts:
      - equal: {path: "spec.ports[0].nodePort", value: 30444}
        template: konnectivity/services.yaml
        documentIndex: 0
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"konnectivity":{"address":"\[2001:db8::1\]:30444"}'
        template: cluster-bootstrap/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"address":"\[2001:db8::1\]:'
        template: certificate-authority/deployment.yaml
  - it: restricts konnectivity's load balancer like the API's
    set:
      apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], externalTrafficPolicy: Local}
    template: konnectivity/services.yaml
    documentIndex: 0
    asserts:
      - equal: {path: spec.loadBalancerSourceRanges, value: [192.0.2.0/24]}
      - notExists: {path: spec.externalTrafficPolicy}
  - it: applies the Service's settings
    set:
      apiServer.service:
        port: 443
        labels: {team: a}
        ipFamilies: [IPv6, IPv4]
        additionalPorts: [{name: login, port: 8000}]
    asserts:
      - isSubset:
          path: spec
          content:
            ipFamilies: [IPv6, IPv4]
            ipFamilyPolicy: RequireDualStack
            ports: [{name: https, port: 443, targetPort: https}, {name: login, port: 8000}]
        template: apiserver/services.yaml
        documentIndex: 0
      - equal: {path: metadata.labels.team, value: a}
        template: apiserver/services.yaml
        documentIndex: 0
      - contains: {path: spec.ingress, content: {ports: [{protocol: TCP, port: 6443}, {protocol: TCP, port: 8000}]}}
        template: apiserver/policies.yaml
        documentIndex: 1
  - it: keeps the API servers out of the management network
    template: apiserver/deployment.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=peers=/)]
          pattern: '"service":"demo-konnectivity-addresses.NAMESPACE.svc"'
      - equal: {path: spec.template.spec.hostAliases, value: [{ip: 127.0.0.1, hostnames: [kubernetes.default.svc]}]}
  - it: puts the API and konnectivity on one load balancer
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], annotations: {private: "true"}}}
    asserts:
      - isSubset:
          path: spec
          content:
            selector:
              app.kubernetes.io/name: hosted-control-plane
              app.kubernetes.io/instance: demo
              pilothouse.io/exposed: "true"
            ports: [{name: https, port: 6443, targetPort: https}, {name: agent, port: 8132, targetPort: agent}]
        template: apiserver/services.yaml
        documentIndex: 0
      - hasDocuments: {count: 1}
        template: konnectivity/services.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"konnectivity":{"service":"demo-kube-apiserver"}'
        template: certificate-authority/deployment.yaml
  - it: keeps a second load balancer for konnectivity's own settings
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}, konnectivity.service.loadBalancerClass: other}
    template: konnectivity/services.yaml
    asserts: [{hasDocuments: {count: 2}}]
  - it: keeps a second load balancer if an additional port would lead to konnectivity
    set: {apiServer.service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], additionalPorts: [{name: login, port: 8000}]}}
    template: konnectivity/services.yaml
    asserts: [{hasDocuments: {count: 2}}]
  - it: gives Pods the proxy on their node
    set: &proxied
      apiServer: {externalAddresses: ["api.example.com:9443"], ingress: {enabled: true}}
      konnectivity.externalAddress: tunnel.example.com
      addons.apiServerProxy.externalAddress: Pods.example.com
      global.imageRegistry: mirror.example.com
    asserts:
      - equal: {path: "spec.rules[0].host", value: pods.example.com}
        template: routes.yaml
        documentIndex: 2
      - contains: {path: spec.ingress, content: {ports: [{protocol: TCP, port: 6443}, {protocol: TCP, port: 6445}]}}
        template: apiserver/policies.yaml
        documentIndex: 1
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"address":"pods.example.com:9443".*"addresses":\["240.0.0.1"\],"port":6443'
        template: cluster-bootstrap/deployment.yaml
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=addons=/)]
          pattern: 'mirror.example.com/library/haproxy'
        template: cluster-bootstrap/deployment.yaml
  - it: gives the proxy an IPv6 address in an IPv6 cluster
    set: {<<: *proxied, network: {serviceSubnets: ["fd00:96::/112"], podSubnets: ["fd00:244::/56"]}}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"addresses":\["fd70:696c:6f74::1"\]'
        template: cluster-bootstrap/deployment.yaml
  - it: starts the proxies before Pods use them
    set: {<<: *proxied, apiServer.endpointAddresses: [192.0.2.9]}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=advertise=/)]
          pattern: '"apiServerProxy".*"addresses":\["192.0.2.9"\]'
        template: cluster-bootstrap/deployment.yaml
  - it: rejects a proxy without a router
    set: {addons.apiServerProxy.externalAddress: pods.example.com}
    template: validation/validate.yaml
    asserts: [{failedTemplate: {errorPattern: "only behind a router"}}]
  - it: rejects a proxy with the API's host name
    set: {<<: *proxied, addons.apiServerProxy.externalAddress: api.example.com}
    template: validation/validate.yaml
    asserts: [{failedTemplate: {errorPattern: "need a host name of their own"}}]
  - it: rejects a proxy in the Pod subnet
    set: {<<: *proxied, addons.apiServerProxy.nodeAddress: 10.244.0.9}
    template: validation/validate.yaml
    asserts: [{failedTemplate: {errorPattern: "cannot listen at 10.244.0.9"}}]
  - it: rejects a proxy at a link-local address
    set: {<<: *proxied, addons.apiServerProxy.nodeAddress: 169.254.0.9}
    template: validation/validate.yaml
    asserts: [{failedTemplate: {errorPattern: "nodeAddress.* not unspecified, link-local"}}]
