{{- if .Values.cloudControllerManager.enabled }}
{{- $rules := list
      (include "pilothouse.leaderElectedRules" (list $ "cloud-controller-manager"))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "settings-record") (list "get"))) }}
{{- include "pilothouse.identity" (list $ "cloud-controller-manager" (join "\n" $rules)) }}
{{- end }}
