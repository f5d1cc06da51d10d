{{/* Conditions that several components depend on. _exposure.tpl has those about Services and routes.

     Each takes the context, and returns "true" or nothing. That is a string, so it suits `if`, `and`,
     `or` and `not`. `ternary` needs `empty` first. */}}

{{/* Whether the API servers use an etcd that the chart does not run. */}}
{{- define "pilothouse.hasExternalEtcd" }}
  {{- if (.Values.etcd.external).endpoints }}true{{ end }}
{{- end }}

{{/* Whether etcd's first data comes from a backup or from an imported snapshot. */}}
{{- define "pilothouse.startsFromExistingData" }}
  {{- if or .Values.restore.url .Values.import.awaitSnapshot }}true{{ end }}
{{- end }}

{{/* Whether a new control plane would start empty, so that its store must have no backup of its name. */}}
{{- define "pilothouse.checksForEarlierBackup" }}
  {{- if and .Values.backup.url (not (include "pilothouse.startsFromExistingData" .)) }}true{{ end }}
{{- end }}

{{/* Whether the control plane sleeps while it has no clients. */}}
{{- define "pilothouse.hibernates" }}
  {{- if (.Values.hibernation).after }}true{{ end }}
{{- end }}

{{/* Whether the API servers use a KMS plugin, even if only to decrypt. */}}
{{- define "pilothouse.usesKMS" }}
  {{- if ne .Values.apiServer.encryption.kms.mode "Disabled" }}true{{ end }}
{{- end }}
