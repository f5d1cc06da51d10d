{{- $metricsPort := include "pilothouse.etcdMetricsPort" . | int }}
{{- $etcd := .Values.etcd }}
{{- $tag := printf "%s-0" $etcd.version }}
{{- $component := dict "root" $ "name" "etcd" "binary" "etcd-supervisor" "uid" 10002 "values" $etcd "stateful" true "volumeGroup" true
      "initContainers" (include "pilothouse.restoreContainers" . | fromYamlArray)
      "image" (include "pilothouse.mirroredImage" (list $ $etcd.image (printf "%s/etcd" .Values.images.kubernetes) $tag)) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "pilothouse.metadata" (list $ "etcd") | nindent 2 }}
spec:
  {{- /* Supervisors read the count from this object, so scaling does not restart any Pod. */}}
  replicas: {{ $etcd.replicas }}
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
            {{- include "pilothouse.supervisorArguments" $component | nindent 12 }}
            - --replica-service={{ include "pilothouse.host" (list $ "etcd-peers") }}:8686
            - --data-directory=/var/lib/etcd
            - --cluster-record-config-map={{ include "pilothouse.name" (list $ "etcd-record") }}
            - --stateful-set={{ include "pilothouse.name" (list $ "etcd") }}
            - --peer-domain={{ include "pilothouse.host" (list $ "etcd-peers") }}
            - {{ printf "--listen-address=%s" .Values.listenAddress | quote }}
            - --http-port=2381
            {{- if or .Values.restore.url .Values.import.awaitSnapshot }}
            - --await-restore
            {{- if not .Values.restore.url }}
            - {{ printf "--import-values=%s" (include "pilothouse.importValues" .) | replace "$" "\\u0024" | quote }}
            {{- end }}
            - {{ printf "--restore-service-subnet=%s" (first .Values.network.serviceSubnets) | quote }}
            {{- if ne .Values.apiServer.encryption.kms.mode "Disabled" }}
            - {{ printf "--restore-kms-name=%s" .Values.apiServer.encryption.kms.name | quote }}
            {{- end }}
            {{- end }}
            - --quota-backend-bytes={{ include "pilothouse.bytes" $etcd.quota }}
            - --defragment={{ $etcd.defragmentation.enabled | ternary "auto" "never" }}
            - --defragment-min-free-percent={{ $etcd.defragmentation.minFreePercent }}
            - --defragment-min-free-bytes={{ include "pilothouse.bytes" $etcd.defragmentation.minFreeBytes }}
            - --defragment-settle-time={{ include "pilothouse.seconds" $etcd.defragmentation.settleTime }}s
            - --shutdown-timeout={{ include "pilothouse.etcdShutdownTimeout" . }}s
            - --max-shutdown-delay={{ include "pilothouse.etcdMaxShutdownDelay" . }}s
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
        - name: data
          emptyDir: {sizeLimit: {{ $etcd.storage.size }}}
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
