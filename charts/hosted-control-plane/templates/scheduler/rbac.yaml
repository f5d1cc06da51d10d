{{- include "pilothouse.identity" (list $ "kube-scheduler" (include "pilothouse.leaderElectedRules" (list $ "kube-scheduler"))) }}
