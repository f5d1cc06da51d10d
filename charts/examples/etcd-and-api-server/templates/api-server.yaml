{{- $name := printf "%s-kube-apiserver" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "etcd-and-api-server.labels" (list . "kube-apiserver") | nindent 4 }}
spec:
  replicas: {{ .Values.apiServer.replicas }}
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector:
    matchLabels:
      {{- include "etcd-and-api-server.labels" (list . "kube-apiserver") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "etcd-and-api-server.labels" (list . "kube-apiserver") | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "etcd-and-api-server.pod" 10003 | nindent 6 }}
      {{- /* 15 s shutdown delay, 60 s to finish requests, 10 s to exit. */}}
      terminationGracePeriodSeconds: 85
      initContainers:
        {{- include "etcd-and-api-server.install" (list . "apiserver-supervisor") | nindent 8 }}
      containers:
        - name: kube-apiserver
          image: {{ .Values.images.apiServer }}
          imagePullPolicy: {{ .Values.pullPolicy }}
          command: [/pilothouse/apiserver-supervisor]
          args:
            {{- include "etcd-and-api-server.supervisor-arguments" (list . "kube-apiserver") | nindent 12 }}
            {{- if gt (int .Values.apiServer.replicas) 1 }}
            - --replica-service={{ $name }}-replicas.{{ .Release.Namespace }}.svc:8686
            {{- end }}
            - --etcd-endpoint=https://{{ .Release.Name }}-etcd.{{ .Release.Namespace }}.svc:2379
            - --etcd-members={{ .Release.Name }}-etcd-peers.{{ .Release.Namespace }}.svc:2379
            - --advertise-address=$(POD_IP)
            - --service-subnet={{ .Values.serviceSubnet }}
            - --shutdown-delay=15s
            - --
            - /usr/local/bin/kube-apiserver
            {{- /* No controller creates default ServiceAccounts in this cluster. */}}
            - --disable-admission-plugins=ServiceAccount
          {{- /* The upstream binary has this file capability and cannot be executed without it. */}}
          {{- include "etcd-and-api-server.container" "NET_BIND_SERVICE" | nindent 10 }}
          {{- include "etcd-and-api-server.probes" . | nindent 10 }}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          {{- /* The supervisor sets GOMEMLIMIT only at startup. */}}
          resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
          ports:
            - {name: https, containerPort: 6443}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "etcd-and-api-server.supervisor-mounts" . | nindent 12 }}
      volumes:
        {{- include "etcd-and-api-server.supervisor-volumes" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "etcd-and-api-server.labels" (list . "kube-apiserver") | nindent 4 }}
spec:
  selector:
    {{- include "etcd-and-api-server.labels" (list . "kube-apiserver") | nindent 4 }}
  ports: [{name: https, port: 6443, targetPort: https}]
---
{{- /* Resolves to all replicas, ready or not. Supervisors use it to coordinate restarts during a
       rotation, so that one replica always stays ready. */}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-replicas
  labels:
    {{- include "etcd-and-api-server.labels" (list . "kube-apiserver") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "etcd-and-api-server.labels" (list . "kube-apiserver") | nindent 4 }}
  ports: [{name: health, port: 8686, targetPort: health}]
