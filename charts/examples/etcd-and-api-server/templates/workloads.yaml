{{- $release := .Release.Name }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
# Owns the runtime objects that an uninstall must delete.
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $release }}-anchor}
{{- range $component, $_ := include "etcd-and-api-server.components" . | fromYaml }}
{{- $name := printf "%s-%s" $release $component }}
{{- $labels := dict "app.kubernetes.io/instance" $release "app.kubernetes.io/component" $component | toJson }}
{{- $image := printf "%s/%s:%s" $.Values.pilothouse.registry .binary $.Values.pilothouse.tag }}
---
apiVersion: apps/v1
kind: {{ if .storage }}StatefulSet{{ else }}Deployment{{ end }}
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  replicas: {{ .replicas | default 1 }}
  {{- if .storage }}
  serviceName: {{ $name }}-peers
  podManagementPolicy: Parallel
  # The leader's supervisor evicts one Pod at a time.
  updateStrategy: {type: OnDelete}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: {{ .storage }}}}}
  {{- else }}
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- end }}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        backup.velero.io/backup-volumes-excludes: runtime
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: supervisor
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      dnsConfig: {options: [{name: ndots, value: "4"}]}
      terminationGracePeriodSeconds: {{ .gracePeriod | default 30 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {{ $labels }}}
          matchLabelKeys: [pod-template-hash]
      securityContext:
        runAsNonRoot: true
        runAsUser: {{ .uid }}
        runAsGroup: {{ .uid }}
        seccompProfile: {type: RuntimeDefault}
        {{- if .storage }}
        fsGroup: {{ .uid }}
        fsGroupChangePolicy: OnRootMismatch
        {{- end }}
      {{- if .image }}
      # Copies the supervisor into a volume, so that the upstream image can run it.
      initContainers:
        - name: install
          image: {{ $image }}
          imagePullPolicy: {{ $.Values.pullPolicy }}
          command: [/{{ .binary }}]
          args: [install, /pilothouse]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: supervisor, mountPath: /pilothouse}]
      {{- end }}
      containers:
        - name: {{ $component }}
          image: {{ .image | default $image }}
          imagePullPolicy: {{ $.Values.pullPolicy }}
          command: [{{ if .image }}/pilothouse{{ end }}/{{ .binary }}]
          args:
            - run
            {{- if ne $component "certificate-authority" }}
            - --set=peers.certificate-authority.url=https://{{ $release }}-certificate-authority.{{ $domain }}:8443
            - --set=state.trust.object={{ $release }}-trust
            {{- end }}
            {{- if .image }}
            - --set=instance.addresses={$(POD_IPS)}
            - --set=peers.{{ $component }}.service={{ $name }}-peers.{{ $domain }}
            - --set=state.restartLock.object={{ $release }}-restart-{{ $component }}
            {{- end }}
            {{- toYaml .args | nindent 12 }}
          env:
            - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
          ports: [{name: health, containerPort: 8686}{{ with .port }}, {name: https, containerPort: {{ . }}}{{ end }}]
          # Probes go to the Pilothouse process and need no initial delay.
          livenessProbe: {httpGet: {path: /livez, port: health}, timeoutSeconds: 5, terminationGracePeriodSeconds: 15}
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: {{ has $component (list "cluster-bootstrap" "certificate-authority") | ternary 3 1 }}
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{ toJson .resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]{{ with .capability }}, add: [{{ . }}]{{ end }}}
          volumeMounts:
            - {name: supervisor, mountPath: /pilothouse, readOnly: true}
            - {name: runtime, mountPath: /run/pilothouse}
            - {name: caller, mountPath: /var/run/secrets/pilothouse, readOnly: true}
            - {name: management, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            {{- if .storage }}
            - {name: data, mountPath: /var/lib/etcd}
            {{- end }}
      automountServiceAccountToken: false
      volumes:
        - {name: supervisor, emptyDir: {sizeLimit: 256Mi}}
        - {name: runtime, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
        # One token is for the certificate-authority, and one for the management cluster's API.
        - name: caller
          projected:
            sources:
              - serviceAccountToken: {path: caller-token, audience: pilothouse.{{ $.Release.Namespace }}.{{ $release }}}
        - name: management
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- if gt (int .replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
{{- end }}
{{- if .port }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  selector: {{ $labels }}
  ports: [{name: https, port: {{ .port }}}]
{{- end }}
{{- if .image }}
---
# Resolves to all replicas, ready or not, so that their supervisors find each other.
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}-peers, labels: {{ $labels }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports: [{name: health, port: 8686}]
{{- end }}
{{- end }}
