# Disables all optional objects.
podDisruptionBudgets: false
networkPolicies: {enabled: false}
konnectivity: {enabled: false}
