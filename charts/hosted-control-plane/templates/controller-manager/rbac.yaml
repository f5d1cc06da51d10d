{{- $rules := list
      (include "pilothouse.leaderElectedRules" (list $ "kube-controller-manager"))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "settings-record") (list "get"))) }}
{{- include "pilothouse.identity" (list $ "kube-controller-manager" (join "\n" $rules)) }}
