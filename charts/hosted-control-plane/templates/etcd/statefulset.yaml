{{- if not (.Values.etcd.external).endpoints }}
{{- $metricsPort := include "pilothouse.etcdMetricsPort" . | int }}
{{- $etcd := .Values.etcd }}
{{- $tag := printf "%s-0" (include "pilothouse.etcdVersion" .) }}
{{- $component := dict "root" $ "name" "etcd" "binary" "etcd-supervisor" "uid" 10002 "values" $etcd "stateful" true "volumeGroup" true
      "initContainers" (include "pilothouse.restoreContainers" . | fromYamlArray)
      "image" (include "pilothouse.mirroredImage" (list $ $etcd.image (printf "%s/etcd" .Values.images.kubernetes) $tag)) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "pilothouse.metadata" (list $ "etcd") | nindent 2 }}
  annotations:
    {{- /* Pruning this object could delete the volumes. Deleting the Application still works. */}}
    argocd.argoproj.io/sync-options: Prune=false
spec:
  {{- /* Supervisors read the count from this object, so scaling does not restart any Pod. */}}
  replicas: {{ if $etcd.paused }}0{{ else }}{{ $etcd.replicas }}{{ end }}
  serviceName: {{ include "pilothouse.name" (list $ "etcd-peers") }}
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
    whenDeleted: {{ .Values.keepStateOnUninstall | ternary "Retain" "Delete" }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "etcd") | nindent 6 }}
  template:
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      terminationGracePeriodSeconds: {{ $etcd.terminationGracePeriodSeconds }}
      {{- include "pilothouse.initContainers" $component | nindent 6 }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- $omitted := list "paused" "external" "version" "storage" "metricsPort" }}
            {{- include "pilothouse.arguments" (list $component "etcd" $omitted) | nindent 12 }}
            {{- $own := list }}
            {{- if $metricsPort }}
            {{- $own = append $own (printf "--listen-metrics-urls=http://%s" (include "pilothouse.listen" (list $ $metricsPort))) }}
            {{- end }}
            {{- include "pilothouse.child" (list $component "/usr/local/bin/etcd" $own) | nindent 12 }}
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
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
        {{- if .Values.restore.url }}
        {{- include "pilothouse.restoreVolumes" . | nindent 8 }}
        {{- end }}
        {{- if $etcd.storage.emptyDir }}
        {{- /* No sizeLimit: the kubelet enforces it by deleting the Pod, and a defragmentation can
               exceed it. etcd.quota limits the data. */}}
        - name: data
          emptyDir: {}
        {{- end }}
  {{- if not $etcd.storage.emptyDir }}
  volumeClaimTemplates:
    {{- /* The API server adds apiVersion and kind. Setting them avoids a diff in GitOps tools. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "pilothouse.selector" (list $ "etcd") | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $etcd.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $etcd.storage.size }}}
  {{- end }}
{{- end }}

{{- define "pilothouse.settings.etcd" }}
etcd:
  supervision:
    shutdownTimeout: {{ include "pilothouse.etcdShutdownTimeout" . }}s
    maxShutdownDelay: {{ include "pilothouse.etcdMaxShutdownDelay" . }}s
peers:
  etcd:
    statefulSet: {{ include "pilothouse.name" (list $ "etcd") }}
    service: {{ include "pilothouse.host" (list $ "etcd-peers") }}
state:
  clusterRecord: {object: {{ include "pilothouse.name" (list $ "etcd-record") }}}
{{- if or .Values.restore.url .Values.import.awaitSnapshot }}
restore:
  required: true
  expect:
    serviceSubnet: {{ first .Values.network.serviceSubnets | toJson }}
    {{- if ne .Values.apiServer.encryption.kms.mode "Disabled" }}
    kmsName: {{ toJson .Values.apiServer.encryption.kms.name }}
    {{- end }}
    {{- if not .Values.restore.url }}
    values: {{ include "pilothouse.importValues" . }}
    {{- end }}
{{- end }}
{{- end }}
