{{- $records := list "version-record" }}
{{- if (.Values.etcd.external).endpoints }}
{{- $records = append $records "etcd-record" }}
{{- end }}
{{- $record := include "pilothouse.rule" (list $ "" "configmaps" $records (list "get" "create" "patch" "update")) }}
{{- $rules := list
      (include "pilothouse.supervisorRules" (list $ "kube-apiserver"))
      $record
      (include "pilothouse.rule" (list $ "" "configmaps" (list "settings-record") (list "get" "update"))) }}
{{- include "pilothouse.identity" (list $ "kube-apiserver" (join "\n" $rules)) }}
