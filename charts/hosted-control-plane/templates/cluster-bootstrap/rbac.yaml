{{- $rules := list
      (include "pilothouse.rule" (list $ "" "configmaps" (list "trust" "version-record") (list "get" "watch")))
      (include "pilothouse.rule" (list $ "" "services" (list "kube-apiserver" "konnectivity") (list "get" "watch"))) }}
{{- include "pilothouse.identity" (list $ "cluster-bootstrap" (join "\n" $rules)) }}
