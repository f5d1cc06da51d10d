{{- $name := .Release.Name }}
{{- $members := list }}
{{- range until 3 }}
{{- $pod := printf "%s-%d" $name . }}
{{- $host := printf "%s.%s.%s.svc" $pod $name $.Release.Namespace }}
{{- $urls := dict "url" (printf "https://%s:2379" $host) "peerURL" (printf "https://%s:2380" $host) }}
{{- $members = append $members (merge $urls (dict "name" $pod "health" (printf "%s:8686" $host))) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/instance: {{ $name }}, app.kubernetes.io/component: etcd}
spec:
  replicas: 3
  serviceName: {{ $name }}
  # No member is ready before a second one runs.
  podManagementPolicy: Parallel
  # After a change, delete one Pod at a time. Since Kubernetes 1.37, a rolling update deletes all unready
  # Pods at once, so one slow election can stop every member.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/instance: {{ $name }}, app.kubernetes.io/component: etcd}
  template:
    metadata:
      labels:
        # `pilothouse status` finds the Pods by these two labels and the health port.
        app.kubernetes.io/instance: {{ $name }}
        app.kubernetes.io/component: etcd
        # Keep service meshes out. The members use mutual TLS, and must reach unready Pods.
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
        kuma.io/sidecar-injection: disabled
      annotations:
        linkerd.io/inject: disabled
        consul.hashicorp.com/connect-inject: "false"
        backup.velero.io/backup-volumes-excludes: runtime
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: pilothouse
    spec:
      serviceAccountName: {{ $name }}
      # etcd would read the variables of a Service named "etcd" as flags.
      enableServiceLinks: false
      # A member delays its shutdown while the others need it for the quorum.
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/instance: {{ $name }}, app.kubernetes.io/component: etcd}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: install-supervisor
          image: {{ .Values.images.supervisor }}
          args: [install, /pilothouse]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: pilothouse, mountPath: /pilothouse}
      containers:
        - name: etcd
          image: {{ .Values.images.etcd }}
          command:
            - /pilothouse/etcd-supervisor
            - run
            - --set=credentials.files.etcd-server=/tls/server
            - --set=credentials.files.etcd-member-client=/tls/server
            - --set=credentials.files.etcd-peer=/tls/peer
            - --set=credentials.caOverlap={{ .Values.caOverlap }}
            - --set=state.clusterRecord.object={{ $name }}-record
            - --set=etcd.quota={{ .Values.quota }}
            - '--set-json=peers.etcd.replicas={{ toJson $members }}'
            - --
            - /usr/local/bin/etcd
            # etcd keeps every old value until it is compacted, which otherwise only a kube-apiserver does.
            # The history of this period must fit into the quota.
            - --auto-compaction-mode=periodic
            - --auto-compaction-retention=5m
          ports:
            - {name: health, containerPort: 8686}
          resources: {{ toJson .Values.resources }}
          livenessProbe:
            httpGet: {path: /livez, port: 8686}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: 8686}
            periodSeconds: 1
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: pilothouse, mountPath: /pilothouse, readOnly: true}
            - {name: runtime, mountPath: /run/pilothouse}
            - {name: server, mountPath: /tls/server}
            - {name: peer, mountPath: /tls/peer}
            - {name: data, mountPath: /var/lib/etcd}
      volumes:
        - {name: pilothouse, emptyDir: {}}
        - {name: runtime, emptyDir: {medium: Memory}}
        - {name: server, secret: {secretName: {{ .Values.serverSecret }}, defaultMode: 0440}}
        - {name: peer, secret: {secretName: {{ .Values.peerSecret }}, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage }}}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/instance: {{ $name }}, app.kubernetes.io/component: etcd}
  ports:
    - {name: client, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/instance: {{ $name }}, app.kubernetes.io/component: etcd}
