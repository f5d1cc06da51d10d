{{/* Restore from a backup, and import of an existing cluster. Argument: context, unless noted. */}}

{{/* Settings of the certificate-authority, as YAML. A backup has the imported keys, so a restore
     ignores `import`. The query of the URL only says how to reach the store. */}}
{{- define "pilothouse.keySourceSettings" -}}
{{- if .Values.restore.url -}}
{{- $restore := pick .Values.restore "identitySecret" "cluster" "time" "revision" -}}
restore: {{ set $restore "url" (.Values.restore.url | splitList "?" | first) | toJson }}
{{- else if .Values.import.secretName -}}
import: {{ pick .Values.import "secretName" "awaitSnapshot" | toJson }}
{{- end }}
{{- end }}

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

{{/* RBAC rules that the certificate-authority needs for the source of its keys. */}}
{{- define "pilothouse.keySourceRules" -}}
{{- with .Values.restore.url | empty | ternary .Values.import.secretName .Values.restore.identitySecret -}}
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ . | quote }}]
  verbs: [get]
{{- end }}
{{- if .Values.restore.url }}
{{ include "pilothouse.rule" (list . "" "configmaps" (list "restore") (list "get")) }}
{{ include "pilothouse.rule" (list . "" "configmaps" (list "version-record") (list "create" "patch")) }}
{{- end }}
{{- end }}

{{/* The backup values as YAML if they name a second store, which a restore checks for later work. */}}
{{- define "pilothouse.secondStore" -}}
{{- if and .Values.backup.url (ne .Values.backup.url .Values.restore.url) -}}
{{- pick .Values.backup "url" "credentialsSecret" "caBundle" | toYaml -}}
{{- end -}}
{{- end }}

{{/* The settings of the init container, as YAML. */}}
{{- define "pilothouse.settings.restore" -}}
{{- $restore := .Values.restore -}}
logging: {{ toJson .Values.logging }}
management:
  release: {{ include "pilothouse.release" . | quote }}
restore:
  {{- omit $restore "identitySecret" "credentialsSecret" "caBundle" "serviceAccountAnnotations" "extraEnv" | toYaml | nindent 2 }}
  identityFile: /var/run/secrets/restore/identity/identity
  {{- if $restore.credentialsSecret }}
  credentialsDirectory: /var/run/secrets/restore/credentials
  {{- end }}
  {{- if $restore.caBundle }}
  caFile: /etc/pilothouse/restore/ca.crt
  {{- end }}
{{- with include "pilothouse.secondStore" . | fromYaml }}
backup:
  {{- include "pilothouse.backupStore" . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The init container that stages the backup on etcd's volume, as a YAML list. */}}
{{- define "pilothouse.restoreContainers" -}}
{{- $restore := .Values.restore -}}
{{- $backup := include "pilothouse.secondStore" . | fromYaml -}}
{{- if $restore.url -}}
- name: restore
  image: {{ include "pilothouse.pilothouseImage" (list . .Values.backup.image "etcd-backup") | quote }}
  imagePullPolicy: {{ .Values.images.pullPolicy }}
  command: [/etcd-backup]
  args:
    - restore
    {{- include "pilothouse.settingArguments" (include "pilothouse.settings.restore" . | fromYaml) | nindent 4 }}
    - --set=instance.name=$(POD_NAME)
  env:
    - name: POD_NAME
      valueFrom: {fieldRef: {fieldPath: metadata.name}}
    {{- with $restore.extraEnv }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  resources:
    {{- toYaml .Values.etcd.resources | nindent 4 }}
  {{- include "pilothouse.containerSecurity" "" | nindent 2 }}
  terminationMessagePolicy: FallbackToLogsOnError
  volumeMounts:
    - {name: data, mountPath: /var/lib/etcd}
    - {name: management, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
    - {name: restore-identity, mountPath: /var/run/secrets/restore/identity, readOnly: true}
    {{- if $restore.credentialsSecret }}
    - {name: restore-credentials, mountPath: /var/run/secrets/restore/credentials, readOnly: true}
    {{- end }}
    {{- if $restore.caBundle }}
    - {name: restore-ca, mountPath: /etc/pilothouse/restore, readOnly: true}
    {{- end }}
    {{- if $backup.credentialsSecret }}
    - {name: backup-credentials, mountPath: /var/run/secrets/backup, readOnly: true}
    {{- end }}
    {{- if $backup.caBundle }}
    - {name: backup-ca, mountPath: /etc/pilothouse/backup, readOnly: true}
    {{- end }}
    {{- with (include "pilothouse.podValues" (dict "root" . "values" .Values.etcd) | fromYaml).volumeMounts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- else -}}
[]
{{- end }}
{{- end }}

{{/* The volumes that only that container mounts. The Secrets are optional, so that etcd's Pods still
     start after the operator has deleted them. */}}
{{- define "pilothouse.restoreVolumes" -}}
- name: restore-identity
  secret: {secretName: {{ .Values.restore.identitySecret | quote }}, optional: true}
{{- with .Values.restore.credentialsSecret }}
- name: restore-credentials
  secret: {secretName: {{ . | quote }}, optional: true}
{{- end }}
{{- $backup := include "pilothouse.secondStore" . | fromYaml }}
{{- with $backup.credentialsSecret }}
- name: backup-credentials
  secret: {secretName: {{ . | quote }}, optional: true}
{{- end }}
{{- if $backup.caBundle }}
- name: backup-ca
  configMap: {name: {{ include "pilothouse.name" (list . "backup-ca") }}, optional: true}
{{- end }}
{{- if .Values.restore.caBundle }}
- name: restore-ca
  configMap: {name: {{ include "pilothouse.name" (list . "restore-ca") }}, optional: true}
{{- end }}
{{- end }}

{{/* The values that etcd compares with the settings in an imported snapshot, as JSON. Of extraArgs,
     it gets only the names. */}}
{{- define "pilothouse.importValues" -}}
{{- $external := include "pilothouse.externalAddresses" . | fromYamlArray -}}
{{- $names := .Values.apiServer.certSANs | default list -}}
{{- range $external -}}
{{- $names = append $names (include "pilothouse.externalHost" .) -}}
{{- end -}}
{{- $values := dict
      "clusterName" (include "pilothouse.clusterName" .)
      "import" (dict "acceptedChanges" .Values.import.acceptedChanges)
      "network" (set (deepCopy .Values.network) "podSubnets" (.Values.network.podSubnets | default list))
      "nodes" (dict
        "joinAddress" (.Values.nodes.joinAddress | default (first $external))
        "kubeletConfiguration" .Values.nodes.kubeletConfiguration)
      "apiServer" (dict "certSANs" $names "serviceAccountIssuers" .Values.apiServer.serviceAccountIssuers) -}}
{{- range $section := list "apiServer" "controllerManager" "scheduler" "etcd" -}}
{{- $flags := list -}}
{{- range (index $.Values $section).extraArgs -}}
{{- $flags = append $flags (splitList "=" . | first) -}}
{{- end -}}
{{- $_ := set $values $section (set (get $values $section | default dict) "extraArgs" $flags) -}}
{{- end -}}
{{- toJson $values -}}
{{- end }}
