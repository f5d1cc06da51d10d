suite: hibernation
release: {name: demo, namespace: tenant}
set:
  hibernation: {after: 30m}
tests:
  - it: sends clients to the port that wakes the API server
    template: apiserver/deployment.yaml
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=hibernation=/)]
          pattern: '"after":"30m"'
      - contains: {path: "spec.template.spec.containers[0].ports", content: {name: https, containerPort: 6444}}
  - it: keeps the control plane's own clients off that port
    templates: [cluster-bootstrap/deployment.yaml, konnectivity/deployment.yaml]
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=peers=/)]
          pattern: '"url":"https://demo-kube-apiserver-internal.tenant.svc:6443"'
  - it: lets the clients of the API servers sleep too
    templates: [cluster-bootstrap/deployment.yaml, konnectivity/deployment.yaml, scheduler/deployment.yaml]
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=peers=/)]
          pattern: '"hibernates":true'
  - it: keeps Prometheus off that port
    template: monitoring/podmonitor.yaml
    set: {podMonitor.enabled: true}
    asserts:
      - notMatchRegex: {path: "spec.podMetricsEndpoints[2].relabelings[0].regex", pattern: kube-apiserver}
      - equal: {path: "spec.podMetricsEndpoints[3].port", value: direct}
  - it: passes the time of the freeze to the API server's supervisor
    template: apiserver/deployment.yaml
    set: {hibernation.freezeFor: 7d}
    asserts:
      - matchRegex:
          path: spec.template.spec.containers[0].args[?(@ =~ /^--set-json=hibernation=/)]
          pattern: '"freezeFor":"7d"'
  - it: rejects a Service port that bypasses the port that wakes the API server
    template: validation/validate.yaml
    set: {apiServer.service.additionalPorts: [{name: web, port: 443, targetPort: 6443}]}
    asserts:
      - failedTemplate: {errorPattern: Set targetPort to https for web}
  - it: lets every client wake it by default
    template: apiserver/policies.yaml
    documentSelector: {path: kind, value: NetworkPolicy}
    asserts:
      - equal:
          path: spec.ingress[1]
          value: {ports: &api [{protocol: TCP, port: 6443}, {protocol: TCP, port: 6444}]}
  - it: lets allowed clients and every sleeper wake it, and every sleeper read its status
    template: apiserver/policies.yaml
    documentSelector: {path: kind, value: NetworkPolicy}
    set: {networkPolicies.apiServerFrom: &clients [{ipBlock: {cidr: 192.0.2.0/24}}]}
    asserts:
      - equal:
          path: 'spec.ingress[0].from[0].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: kube-apiserver
      - contains: {path: "spec.ingress[0].ports", content: {protocol: TCP, port: 8686}}
      - equal:
          path: 'spec.ingress[1].from[0].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: kube-controller-manager
      - equal:
          path: 'spec.ingress[1].from[1].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: kube-scheduler
      - equal:
          path: 'spec.ingress[1].from[2].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: cloud-controller-manager
      - equal:
          path: 'spec.ingress[1].from[3].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: konnectivity
      - equal:
          path: 'spec.ingress[1].from[4].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: cluster-bootstrap
      - equal: {path: "spec.ingress[1].ports", value: *api}
      - equal: {path: "spec.ingress[2]", value: {from: *clients, ports: *api}}
      - equal:
          path: 'spec.ingress[3].from[0].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: kube-controller-manager
      - equal:
          path: 'spec.ingress[3].from[1].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: kube-scheduler
      - equal:
          path: 'spec.ingress[3].from[2].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: cloud-controller-manager
      - equal:
          path: 'spec.ingress[3].from[3].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: konnectivity
      - equal:
          path: 'spec.ingress[3].from[4].podSelector.matchLabels["app.kubernetes.io/component"]'
          value: cluster-bootstrap
      - equal: {path: "spec.ingress[3].ports", value: [{protocol: TCP, port: 8686}]}
      - lengthEqual: {path: "spec.ingress[3].from", count: 6}
