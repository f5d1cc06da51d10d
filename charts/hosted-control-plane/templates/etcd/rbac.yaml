{{- if not (.Values.etcd.external).endpoints }}
{{- $record := include "pilothouse.rule" (list $ "" "configmaps" (list "etcd-record") (list "get" "create" "patch" "update")) }}
{{- if .Values.restore.url }}
{{- $record = list $record (include "pilothouse.rule" (list $ "" "configmaps" (list "restore") (list "get" "update"))) | join "\n" }}
{{- end }}
{{- $set := include "pilothouse.rule" (list $ "apps" "statefulsets" (list "etcd") (list "get" "watch")) }}
{{- /* Lists the Pods of the largest cluster, so that scaling does not change the Role. */}}
{{- $names := list "etcd-0" "etcd-1" "etcd-2" "etcd-3" "etcd-4" }}
{{- $pods := include "pilothouse.rule" (list $ "" "pods" $names (list "get" "watch")) }}
{{- if and (include "pilothouse.seconds" .Values.etcd.lostVolumeTimeout | int) (not .Values.etcd.storage.emptyDir) }}
{{- $claims := list }}
{{- range $names }}
{{- $claims = append $claims (printf "data-%s" (include "pilothouse.name" (list $ .))) }}
{{- end }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "resourceNames" $claims "verbs" (list "delete") }}
{{- $pods = list $pods (toYaml (list $rule)) | join "\n" }}
{{- end }}
{{- $evictions := include "pilothouse.rule" (list $ "" "pods/eviction" $names (list "create")) }}
{{- if include "pilothouse.podHasOnlyCopy" . }}{{ $evictions = "" }}{{ end }}
{{- include "pilothouse.identity" (list $ "etcd" (list (include "pilothouse.supervisorRules" (list $ "etcd")) $record $set $pods $evictions | join "\n") .Values.restore.serviceAccountAnnotations) }}
{{- end }}
