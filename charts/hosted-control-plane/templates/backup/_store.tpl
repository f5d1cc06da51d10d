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
