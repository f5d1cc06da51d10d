{{/* Errors in `backup`, `restore` and `import`. */}}
{{- $backup := .Values.backup }}
{{- $restore := .Values.restore }}
{{- $import := .Values.import }}
{{- $directory := "^(file:|/)" }}

{{- /* Stores. */}}
{{- range $section, $store := dict "backup" $backup "restore" $restore }}
  {{- if hasPrefix "az://" $store.url }}
    {{- /* The Secret or a variable may name the account too. */}}
    {{- $mayHaveAccount := or
          (regexMatch "[?&]account_name=[^&]" $store.url)
          $store.credentialsSecret
          (contains "AZURE_STORAGE_ACCOUNT_NAME" (toJson $store.extraEnv)) }}
    {{- if not $mayHaveAccount }}
      - An Azure container needs its storage account. Add ?account_name=NAME to {{ $section }}.url.
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Backup. */}}
{{- if and $backup.url (not $backup.recipients) }}
  - A backup needs a key. Run `age-keygen`, keep its output outside the cluster, and add the public key to
    backup.recipients.
{{- end }}
{{- if and (not $backup.url) (or $backup.recipients $backup.credentialsSecret) }}
  - A backup needs a location. Set backup.url, or remove backup.recipients and backup.credentialsSecret.
{{- end }}
{{- if and (regexMatch $directory $backup.url) (not (or ($backup.pod).volumeMounts .Values.pods.volumeMounts)) }}
  - backup.url is a directory, but no volume is mounted. Add one to backup.pod.volumes and
    backup.pod.volumeMounts.
{{- end }}
{{- $kindsOfKeys := list }}
{{- range $recipient := $backup.recipients }}
  {{- $kind := gt (len $recipient) 62 | ternary "post-quantum" "X25519" }}
  {{- $kindsOfKeys = append $kindsOfKeys $kind | uniq }}
{{- end }}
{{- if gt (len $kindsOfKeys) 1 }}
  - age cannot mix post-quantum and X25519 keys. Use one kind in backup.recipients.
{{- end }}

{{- /* Restore. */}}
{{- if and $restore.url (not $restore.identitySecret) }}
  - A restore needs the age identity of the backup. Set restore.identitySecret to the name of a Secret with the
    key `identity`.
{{- end }}
{{- $hasDetails := or $restore.time $restore.revision $restore.cluster }}
{{- if and (not $restore.url) (or $hasDetails $restore.identitySecret) }}
  - A restore needs the location of the backups. Set restore.url, or remove the other restore values.
{{- end }}
{{- $etcdMounts := or (.Values.etcd.pod).volumeMounts .Values.pods.volumeMounts }}
{{- if and (regexMatch $directory $restore.url) (not $etcdMounts) }}
  - restore.url is a directory, but no volume is mounted. Add one to etcd.pod.volumes and
    etcd.pod.volumeMounts.
{{- end }}
{{- with $time := $restore.time }}
  {{- $pattern := `^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]+)?(Z|[-+][0-9]{2}:[0-9]{2})$` }}
  {{- if or (not (regexMatch $pattern $time)) (toDate "2006-01-02T15:04:05Z07:00" $time).IsZero }}
    - restore.time: {{ quote $time }} is not a time in RFC 3339 format. Write it with seconds and a time zone,
      such as 2026-12-24T18:30:00Z.
  {{- end }}
  {{- if $restore.revision }}
    - A restore has one target. Set either restore.time or restore.revision.
  {{- end }}
{{- end }}

{{- /* Import. */}}
{{- if and $import.awaitSnapshot (not $import.secretName) }}
  - An imported snapshot needs the keys of its cluster. Set import.secretName, or import.awaitSnapshot=false.
{{- end }}
{{- if and $import.awaitSnapshot (or .Values.addons.coreDNS.enabled .Values.addons.kubeProxy.enabled) }}
  - The add-ons would overwrite those of the imported cluster. Set addons.coreDNS.enabled=false and
    addons.kubeProxy.enabled=false.
{{- end }}
{{- $rotatesCAs := gt (int .Values.certificateAuthority.rotation.certificateAuthorities) 1 }}
{{- if and $import.secretName (not $restore.url) $rotatesCAs }}
  - A CA rotation replaces the imported CA with a generated, self-signed CA. Remove the import values to accept
    that, or set certificateAuthority.rotation.certificateAuthorities to 1.
{{- end }}
