{{- $values := .Values.backup }}
{{- if $values.url }}
{{- $isDirectory := include "pilothouse.isDirectory" $values.url }}
{{- $image := include "pilothouse.pilothouseImage" (dict "root" $ "image" $values.image "name" "etcd-backup") }}
{{- $component := dict
      "root" $ "name" "etcd-backup" "values" $values
      "image" $image "binary" "etcd-backup" "uid" 10009 "service" true "volumeGroup" $isDirectory }}
{{- with $values.caBundle }}
  {{- $_ := set $component "annotations" (dict "pilothouse.io/store-ca" .) }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.workloadMetadata" $component | nindent 2 }}
spec:
  {{- /* A new Pod catches up from etcd's history, so a standby would only double the uploads. */}}
  replicas: {{ include "pilothouse.replicas" (dict "root" $ "replicas" 1) }}
  {{- if $isDirectory }}
  {{- /* The volume may attach to only one node. */}}
  progressDeadlineSeconds: 1800
  revisionHistoryLimit: 3
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  {{- else }}
  {{- /* The old Pod keeps backing up until the new settings work. Both may write at once. */}}
  {{- include "pilothouse.rollout" (dict "maxSurge" 1) | nindent 2 }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      {{- /* 10 s to store the last changes, and a margin. Only in a pause, the Pod first waits for up to
             130 s for the API servers (docs/design/supervisors.md#pause). */}}
      terminationGracePeriodSeconds: 150
      {{- with include "pilothouse.initContainers" $component }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- include "pilothouse.arguments" (dict
                  "component" $component
                  "section" "backup"
                  "omit" (list "caBundle" "egress")
                  "settings" (include "pilothouse.settings.etcd-backup" .)) | nindent 12 }}
          ports:
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
            {{- /* The credentials are read again after a failed request, so a change needs no restart. */}}
            {{- if $values.credentialsSecret }}
            - {name: store-credentials, mountPath: /var/run/secrets/backup, readOnly: true}
            {{- end }}
            {{- if $values.caBundle }}
            - {name: store-ca, mountPath: /etc/pilothouse/backup, readOnly: true}
            {{- end }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
        {{- with $values.credentialsSecret }}
        - name: store-credentials
          secret: {secretName: {{ . | quote }}}
        {{- end }}
        {{- if $values.caBundle }}
        - name: store-ca
          {{- include "pilothouse.annotationFile" (dict "name" "store-ca" "path" "ca.crt") | nindent 10 }}
        {{- end }}
{{- end }}

{{- /* The settings that come from outside the component's own values, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.etcd-backup" }}
{{- $release := include "pilothouse.release" . }}
backup:
  {{- include "pilothouse.backupStore" .Values.backup | nindent 2 }}
clusterName: "{{ .Release.Namespace }}.{{ $release }}"
peers:
  etcd:
    url: https://{{ $release }}-etcd.{{ .Release.Namespace }}.svc:2379
    service: {{ $release }}-etcd-peers.{{ .Release.Namespace }}.svc
state:
  clusterRecord: {object: {{ $release }}-etcd-record}
  settingsRecord: {object: {{ $release }}-settings-record}
  {{- if include "pilothouse.checksForEarlierBackup" . }}
  backupCheck: {object: {{ $release }}-backup-check}
  {{- end }}
acceptedChanges: {{ include "pilothouse.acceptedChanges" (dict "root" . "kinds" (list "drop-timeline")) }}
{{- end }}
