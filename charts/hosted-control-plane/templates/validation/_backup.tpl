{{/* Errors in `backup`, `restore` and `import`. */}}
{{- include "pilothouse.validate.store" (dict "section" "backup" "store" .Values.backup) }}
{{- include "pilothouse.validate.store" (dict "section" "restore" "store" .Values.restore) }}
{{- include "pilothouse.validate.backup" . }}
{{- include "pilothouse.validate.restore" . }}
{{- include "pilothouse.validate.import" . }}

{{/* The error for an incomplete store. Argument: dict with section (its name) and store (its values). */}}
{{- define "pilothouse.validate.store" }}
  {{- $store := .store }}

  {{- /* An az:// URL names only the container. The Secret or a variable may name the account too. */}}
  {{- if hasPrefix "az://" $store.url }}
    {{- $urlHasAccount := regexMatch "[?&]account_name=[^&]" $store.url }}
    {{- $envHasAccount := contains "AZURE_STORAGE_ACCOUNT_NAME" (toJson $store.extraEnv) }}
    {{- if not (or $urlHasAccount $envHasAccount $store.credentialsSecret) }}
      - An Azure container needs its storage account. Add ?account_name=NAME to {{ .section }}.url.
    {{- end }}
  {{- end }}
{{- end }}

{{/* Errors in `backup`. Argument: context. */}}
{{- define "pilothouse.validate.backup" }}
  {{- $backup := .Values.backup }}

  {{- /* A backup holds all keys of the cluster, so it is always encrypted. */}}
  {{- if and $backup.url (not $backup.recipients) }}
    - A backup needs a key. Run `age-keygen`, keep its output outside the cluster, and add the public key to
      backup.recipients.
  {{- end }}

  {{- /* Only the URL turns the backup on, so the operator would rely on a backup that does not run. */}}
  {{- $expectsBackup := or $backup.recipients $backup.credentialsSecret }}
  {{- if and $expectsBackup (not $backup.url) }}
    - A backup needs a location. Set backup.url, or remove backup.recipients and backup.credentialsSecret.
  {{- end }}

  {{- /* A directory must be on a volume to outlast the Pod. */}}
  {{- $hasMounts := or ($backup.pod).volumeMounts .Values.pods.volumeMounts }}
  {{- if and (include "pilothouse.isDirectory" $backup.url) (not $hasMounts) }}
    - backup.url is a directory, but no volume is mounted. Add one to backup.pod.volumes and
      backup.pod.volumeMounts.
  {{- end }}

  {{- /* An X25519 key, which has 62 characters, would undo the protection of a post-quantum key. */}}
  {{- $kindsOfKeys := list }}
  {{- range $recipient := $backup.recipients }}
    {{- $kind := gt (len $recipient) 62 | ternary "post-quantum" "X25519" }}
    {{- $kindsOfKeys = append $kindsOfKeys $kind | uniq }}
  {{- end }}
  {{- $mixesKeys := gt (len $kindsOfKeys) 1 }}
  {{- if $mixesKeys }}
    - age cannot mix post-quantum and X25519 keys. Use one kind in backup.recipients.
  {{- end }}
{{- end }}

{{/* Errors in `restore`. Argument: context. */}}
{{- define "pilothouse.validate.restore" }}
  {{- $restore := .Values.restore }}

  {{- /* Every backup is encrypted. */}}
  {{- if and $restore.url (not $restore.identitySecret) }}
    - A restore needs the age identity of the backup. Set restore.identitySecret to the name of a Secret with the
      key `identity`.
  {{- end }}

  {{- /* Only the URL turns the restore on, so the operator would get an empty cluster. */}}
  {{- $expectsRestore := or $restore.time $restore.revision $restore.cluster $restore.identitySecret }}
  {{- if and $expectsRestore (not $restore.url) }}
    - A restore needs the location of the backups. Set restore.url, or remove the other restore values.
  {{- end }}

  {{- /* The restore runs in etcd's Pod, so that Pod needs the volume. */}}
  {{- $hasMounts := or (.Values.etcd.pod).volumeMounts .Values.pods.volumeMounts }}
  {{- if and (include "pilothouse.isDirectory" $restore.url) (not $hasMounts) }}
    - restore.url is a directory, but no volume is mounted. Add one to etcd.pod.volumes and
      etcd.pod.volumeMounts.
  {{- end }}

  {{- /* The pattern checks the format. `toDate` returns zero for a date that does not exist. */}}
  {{- with $time := $restore.time }}
    {{- $pattern := `^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]+)?(Z|[-+][0-9]{2}:[0-9]{2})$` }}
    {{- $hasFormat := regexMatch $pattern $time }}
    {{- $exists := not (toDate "2006-01-02T15:04:05Z07:00" $time).IsZero }}
    {{- if not (and $hasFormat $exists) }}
      - restore.time: {{ quote $time }} is not a time in RFC 3339 format. Write it with seconds and a time zone,
        such as 2026-12-24T18:30:00Z.
    {{- end }}
  {{- end }}

  {{- /* The two values could name different states. */}}
  {{- if and $restore.time $restore.revision }}
    - A restore has one target. Set either restore.time or restore.revision.
  {{- end }}
{{- end }}

{{/* Errors in `import`. Argument: context. */}}
{{- define "pilothouse.validate.import" }}
  {{- $import := .Values.import }}

  {{- /* New keys would fit neither the snapshot's data nor its nodes. */}}
  {{- if and $import.awaitSnapshot (not $import.secretName) }}
    - An imported snapshot needs the keys of its cluster. Set import.secretName, or import.awaitSnapshot=false.
  {{- end }}

  {{- /* The snapshot brings its own add-ons. */}}
  {{- $installsAddons := or .Values.addons.coreDNS.enabled .Values.addons.kubeProxy.enabled }}
  {{- if and $import.awaitSnapshot $installsAddons }}
    - The add-ons would overwrite those of the imported cluster. Set addons.coreDNS.enabled=false and
      addons.kubeProxy.enabled=false.
  {{- end }}

  {{- /* A restore takes the keys from the backup, and then nothing is imported. */}}
  {{- $importsKeys := and $import.secretName (not .Values.restore.url) }}
  {{- $rotatesCAs := gt (int .Values.certificateAuthority.rotation.certificateAuthorities) 1 }}
  {{- if and $importsKeys $rotatesCAs }}
    - A CA rotation replaces the imported CA with a generated, self-signed CA. Remove the import values to accept
      that, or set certificateAuthority.rotation.certificateAuthorities to 1.
  {{- end }}
{{- end }}
