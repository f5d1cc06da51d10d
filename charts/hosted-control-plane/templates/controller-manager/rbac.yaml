{{- include "pilothouse.identity" (list $ "kube-controller-manager" (include "pilothouse.leaderElectedRules" (list $ "kube-controller-manager"))) }}
