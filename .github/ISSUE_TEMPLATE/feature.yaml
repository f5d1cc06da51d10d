name: Feature request
description: Pilothouse cannot do something that you need.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
    validations:
      required: true
  - type: textarea
    id: workaround
    attributes:
      label: How do you do it today?
