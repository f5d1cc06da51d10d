name: Bug report
description: Something does not work as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not report vulnerabilities here. See SECURITY.md. Remove keys and tokens from everything that you paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we reproduce it?
      description: Include your Helm values or your `pilothouse up` command.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: Pilothouse, the hosted Kubernetes version, and the management cluster.
    validations:
      required: true
  - type: textarea
    id: status
    attributes:
      label: Output of `pilothouse status` and relevant logs
      render: text
