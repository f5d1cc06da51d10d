{{- $records := list "version-record" }}
{{- if (.Values.etcd.external).endpoints }}
{{- $records = append $records "etcd-record" }}
{{- end }}
{{- $record := include "pilothouse.rule" (list $ "" "configmaps" $records (list "get" "create" "patch" "update")) }}
{{- include "pilothouse.identity" (list $ "kube-apiserver" (list (include "pilothouse.supervisorRules" (list $ "kube-apiserver")) $record | join "\n")) }}
