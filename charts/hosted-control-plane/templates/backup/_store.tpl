{{/* The keys of `backup` with which a process reaches the store, as YAML. Argument: backup values. */}}
{{- define "pilothouse.backupStore" -}}
url: {{ toJson .url }}
{{- if .credentialsSecret }}
credentialsDirectory: /var/run/secrets/backup
{{- end }}
{{- if .caBundle }}
caFile: /etc/pilothouse/backup/ca.crt
{{- end }}
{{- end }}

{{/* "true" if a store is a directory in the Pod, or nothing. Argument: the store's URL. */}}
{{- define "pilothouse.isDirectory" }}
  {{- if regexMatch "^(file://)?/" . }}true{{ end }}
{{- end }}
