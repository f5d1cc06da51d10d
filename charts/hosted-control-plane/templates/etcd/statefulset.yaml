{{- /* The Pod template of the members, as indented YAML. Argument: context. */}}
{{- define "pilothouse.etcdPod" }}
{{- $release := include "pilothouse.release" . }}
{{- $metricsPort := include "pilothouse.etcdMetricsPort" . | int }}
{{- $etcd := .Values.etcd }}
{{- $tag := printf "%s-0" (include "pilothouse.etcdVersion" .) }}
{{- $image := include "pilothouse.kubernetesImage" (dict
      "root" $ "image" $etcd.image "name" "etcd" "defaultTag" $tag) }}
{{- $restore := .Values.restore }}
{{- /* If new backups go to another store, a restore checks that store for later work. */}}
{{- $secondStore := dict }}
{{- if and .Values.backup.url (ne .Values.backup.url $restore.url) }}
  {{- $secondStore = .Values.backup }}
{{- end }}
{{- $initContainers := list }}
{{- if $restore.url }}
  {{- $container := include "pilothouse.restoreContainer" (dict "root" $ "secondStore" $secondStore) }}
  {{- $initContainers = list (fromYaml $container) }}
{{- end }}
{{- $component := dict
      "root" $ "name" "etcd" "values" $etcd
      "image" $image "binary" "etcd-supervisor" "uid" 10002
      "stateful" true "volumeGroup" true "initContainers" $initContainers }}
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      terminationGracePeriodSeconds: {{ $etcd.terminationGracePeriodSeconds }}
      {{- include "pilothouse.initContainers" $component | nindent 6 }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- include "pilothouse.arguments" (dict
                  "component" $component
                  "section" "etcd"
                  "omit" (list "external" "version" "storage" "metricsPort" "preflight")
                  "settings" (include "pilothouse.settings.etcd" .)) | nindent 12 }}
            - --
            - /usr/local/bin/etcd
            {{- if $metricsPort }}
            {{- $address := .Values.listenAddress }}
            {{- $host := contains ":" $address | ternary (printf "[%s]" $address) $address }}
            - "--listen-metrics-urls=http://{{ $host }}:{{ $metricsPort }}"
            {{- end }}
            {{- range $etcd.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: http, containerPort: 2381}
            - {name: health, containerPort: 8686}
            {{- if $metricsPort }}
            - {name: metrics, containerPort: {{ $metricsPort }}}
            {{- end }}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
            - {name: data, mountPath: /var/lib/etcd}
            {{- if include "pilothouse.etcdHasHostsFile" . }}
            - {name: {{ include "pilothouse.installVolume" $component }}, mountPath: /etc/hosts, subPath: hosts}
            {{- end }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
        {{- if $restore.url }}
        {{- /* Only the init container mounts these volumes. They are optional, so that etcd's Pods
               still start after the operator has deleted the Secrets. */}}
        - name: restore-identity
          secret: {secretName: {{ $restore.identitySecret | quote }}, optional: true}
        {{- with $restore.credentialsSecret }}
        - name: restore-credentials
          secret: {secretName: {{ . | quote }}, optional: true}
        {{- end }}
        {{- with $secondStore.credentialsSecret }}
        - name: backup-credentials
          secret: {secretName: {{ . | quote }}, optional: true}
        {{- end }}
        {{- if $secondStore.caBundle }}
        - name: backup-ca
          configMap: {name: {{ $release }}-backup-ca, optional: true}
        {{- end }}
        {{- if $restore.caBundle }}
        - name: restore-ca
          configMap: {name: {{ $release }}-restore-ca, optional: true}
        {{- end }}
        {{- end }}
{{- end }}

{{- if not (include "pilothouse.hasExternalEtcd" .) }}
{{- $release := include "pilothouse.release" . }}
{{- $etcd := .Values.etcd }}
{{- $component := dict "root" $ "name" "etcd" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "pilothouse.workloadMetadata" $component | nindent 2 }}
  annotations:
    {{- /* Pruning this object would stop etcd. Deleting the Application still works. */}}
    argocd.argoproj.io/sync-options: Prune=false
    {{- /* The leader checks the version before an eviction, and an image digest does not name it. */}}
    pilothouse.io/etcd-version: {{ include "pilothouse.etcdVersion" . | quote }}
    {{- /* The leader replaces a volume that does not fit the claim template only with this consent. */}}
    pilothouse.io/storage-consent: {{ include "pilothouse.storageConsent" . | quote }}
    pilothouse.io/storage-accepted: {{ include "pilothouse.replacesVolumes" . | default "false" | quote }}
    {{- with include "pilothouse.preflightSuffix" . }}
    pilothouse.io/preflight-job: {{ $release }}-{{ . }}
    {{- end }}
    {{- if .Values.paused }}
    {{- /* validation/_pause.tpl compares a resume with this count. */}}
    pilothouse.io/paused-replicas: {{ int $etcd.replicas | quote }}
    {{- end }}
spec:
  {{- /* Supervisors read the count from this object, so scaling does not restart any Pod. */}}
  replicas: {{ include "pilothouse.replicas" (dict "root" $ "replicas" $etcd.replicas) }}
  serviceName: {{ $release }}-etcd-peers
  {{- /* Members must start together to bootstrap a cluster or to recover from a full outage. */}}
  podManagementPolicy: Parallel
  {{- /* The leader's supervisor evicts one Pod at a time: unhealthy members first, the leader last.
         With Parallel, Kubernetes 1.37 would delete all unready members at once. */}}
  updateStrategy: {type: OnDelete}
  revisionHistoryLimit: 3
  persistentVolumeClaimRetentionPolicy:
    {{- /* Scaling to 0 pauses the cluster, so the data must survive. The data of a removed member is
           harmless: if the member returns, it quarantines the data and rejoins. */}}
    whenScaled: Retain
    {{- /* Kubernetes would apply Delete without consent. The certificate authority sets the claims' owner. */}}
    whenDeleted: Retain
  selector:
    matchLabels:
      {{- include "pilothouse.selector" $component | nindent 6 }}
  template:
    {{- include "pilothouse.etcdPod" . }}
  volumeClaimTemplates:
    {{- /* The API server adds apiVersion and kind. Setting them avoids a diff in GitOps tools. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "pilothouse.selector" $component | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $etcd.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $etcd.storage.size }}}
{{- end }}

{{- /* The settings that come from outside the component's own values, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.etcd" }}
{{- $release := include "pilothouse.release" . }}
etcd:
  supervision:
    {{- /* etcd needs 7 s to close client streams and 7 s to transfer leadership. The timeout is about
           twice that. */}}
    {{- $shutdownTimeout := 25 }}
    shutdownTimeout: {{ $shutdownTimeout }}s
    {{- /* Longest time that a member may delay its shutdown to protect quorum. It is the grace period,
           minus the shutdown timeout, minus 10 s to confirm the shutdown with a peer and exit.
           The schema requires a grace period that leaves at least 10 s. */}}
    maxShutdownDelay: {{ sub (int .Values.etcd.terminationGracePeriodSeconds) (add $shutdownTimeout 10) }}s
{{- if not .Values.etcd.version }}
versionIsDefault: true
{{- end }}
{{- if include "pilothouse.etcdHasHostsFile" . }}
instance:
  hostsFile: /etc/hosts
{{- end }}
peers:
  kube-apiserver:
    service: {{ $release }}-kube-apiserver-addresses.{{ .Release.Namespace }}.svc
  etcd:
    statefulSet: {{ $release }}-etcd
    service: {{ $release }}-etcd-peers.{{ .Release.Namespace }}.svc
state:
  clusterRecord: {object: {{ $release }}-etcd-record}
  settingsRecord: {object: {{ $release }}-settings-record}
{{- $prefix := include "pilothouse.etcdPrefix" .Values.apiServer.extraArgs }}
{{- if include "pilothouse.startsFromExistingData" . }}
restore:
  required: true
  expect:
    etcdPrefix: {{ toJson $prefix }}
    serviceSubnet: {{ first .Values.network.serviceSubnets | toJson }}
    {{- if include "pilothouse.usesKMS" . }}
    kmsName: {{ toJson .Values.apiServer.encryption.kms.name }}
    kmsResources: {{ .Values.apiServer.encryption.resources | default (list "secrets") | toJson }}
    {{- end }}
    {{- if not .Values.restore.url }}
    values: {{ include "pilothouse.importValues" . }}
    {{- end }}
{{- else if ne $prefix "/registry" }}
{{- /* The settings record has the prefix only after an API server has been ready. */}}
restore:
  expect:
    etcdPrefix: {{ toJson $prefix }}
{{- end }}
{{- end }}
