{{- if .Values.backup.url }}
{{- $rules := list
      (include "pilothouse.rule" (list $ "" "configmaps" (list "trust") (list "get" "watch")))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "etcd-record") (list "get"))) }}
{{ include "pilothouse.identity" (list $ "etcd-backup" (join "\n" $rules) .Values.backup.serviceAccountAnnotations) }}
{{- end }}
