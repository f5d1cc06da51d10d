{{- $name := printf "%s-etcd" .Release.Name }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "etcd-and-api-server.labels" (list . "etcd") | nindent 4 }}
spec:
  replicas: {{ .Values.etcd.replicas }}
  serviceName: {{ $name }}-peers
  podManagementPolicy: Parallel
  {{- /* The leader's supervisor evicts one Pod at a time. */}}
  updateStrategy: {type: OnDelete}
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector:
    matchLabels:
      {{- include "etcd-and-api-server.labels" (list . "etcd") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "etcd-and-api-server.labels" (list . "etcd") | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "etcd-and-api-server.pod" 10002 | nindent 6 }}
        fsGroup: 10002
        fsGroupChangePolicy: OnRootMismatch
      terminationGracePeriodSeconds: 120
      initContainers:
        {{- include "etcd-and-api-server.install" (list . "etcd-supervisor") | nindent 8 }}
      containers:
        - name: etcd
          image: {{ .Values.images.etcd }}
          imagePullPolicy: {{ .Values.pullPolicy }}
          command: [/pilothouse/etcd-supervisor]
          args:
            {{- include "etcd-and-api-server.supervisor-arguments" (list . "etcd") | nindent 12 }}
            - --data-directory=/var/lib/etcd
            - --cluster-record-config-map={{ $name }}-record
            - --stateful-set={{ $name }}
            - --peer-domain={{ $name }}-peers.{{ .Release.Namespace }}.svc
            - --listen-address=0.0.0.0
            # The rest of the volume is for the write-ahead log and snapshots.
            - --quota-backend-bytes={{ .Values.etcd.quotaBytes | int64 }}
            - --
            - /usr/local/bin/etcd
          {{- include "etcd-and-api-server.container" "" | nindent 10 }}
          {{- include "etcd-and-api-server.probes" . | nindent 10 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          {{- /* The supervisor sets GOMEMLIMIT only at startup. */}}
          resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "etcd-and-api-server.supervisor-mounts" . | nindent 12 }}
            - {name: data, mountPath: /var/lib/etcd}
      volumes:
        {{- include "etcd-and-api-server.supervisor-volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.etcd.storage }}}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "etcd-and-api-server.labels" (list . "etcd") | nindent 4 }}
spec:
  selector:
    {{- include "etcd-and-api-server.labels" (list . "etcd") | nindent 4 }}
  ports: [{name: client, port: 2379, targetPort: client}]
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels:
    {{- include "etcd-and-api-server.labels" (list . "etcd") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "etcd-and-api-server.labels" (list . "etcd") | nindent 4 }}
  ports:
    - {name: peer, port: 2380, targetPort: peer}
    - {name: health, port: 8686, targetPort: health}
