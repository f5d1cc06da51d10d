{{- if .Values.cloudControllerManager.enabled }}
{{- include "pilothouse.identity" (list $ "cloud-controller-manager" (include "pilothouse.leaderElectedRules" (list $ "cloud-controller-manager"))) }}
{{- end }}
