{{- $rules := list
      (include "pilothouse.rule" (list $ "" "configmaps" (list "trust" "version-record") (list "get" "watch")))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "settings-record") (list "get" "update")))
      (include "pilothouse.rule" (list $ "" "services" (list "kube-apiserver" "konnectivity") (list "get" "watch"))) }}
{{- with include "pilothouse.kubeconfigSecrets" . | fromYamlArray }}
{{- $rules = append $rules (include "pilothouse.rule" (list $ "" "secrets" . (list "get" "watch"))) }}
{{- end }}
{{- if .Values.clusterAPI.enabled }}
{{- $rules = append $rules (include "pilothouse.clusterAPIRules" .) }}
{{- end }}
{{- include "pilothouse.identity" (list $ "cluster-bootstrap" (join "\n" $rules)) }}
