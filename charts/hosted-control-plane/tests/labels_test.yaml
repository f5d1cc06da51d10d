suite: labels
templates: [anchor.yaml]
release: {name: demo}
tests:
  - it: shortens a version to which Flux has added a digest
    chart: {version: 0.1.0-nightly.20261231.182011.g1a2b3c4d5e+0123456789ab}
    asserts:
      - equal:
          path: metadata.labels["helm.sh/chart"]
          value: hosted-control-plane-0.1.0-nightly.20261231.182011.g1a2b3c4d5e
  - it: rejects a common label that the chart sets itself
    set: {commonLabels: {app.kubernetes.io/instance: other}}
    asserts: [{failedTemplate: {errorPattern: Remove app.kubernetes.io/instance from commonLabels}}]
