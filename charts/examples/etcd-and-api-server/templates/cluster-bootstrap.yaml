{{- /* Grants the admin kubeconfig its RBAC permissions in the hosted cluster. */}}
{{- $name := printf "%s-cluster-bootstrap" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "etcd-and-api-server.labels" (list . "cluster-bootstrap") | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "etcd-and-api-server.labels" (list . "cluster-bootstrap") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "etcd-and-api-server.labels" (list . "cluster-bootstrap") | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "etcd-and-api-server.pod" 10007 | nindent 6 }}
      containers:
        - name: cluster-bootstrap
          image: {{ .Values.pilothouse.registry }}/cluster-bootstrap:{{ .Values.pilothouse.tag }}
          imagePullPolicy: {{ .Values.pullPolicy }}
          command: [/cluster-bootstrap]
          args:
            {{- include "etcd-and-api-server.arguments" . | nindent 12 }}
            - --api-server=https://{{ .Release.Name }}-kube-apiserver.{{ .Release.Namespace }}.svc:6443
            - --endpoint-service={{ .Release.Name }}-kube-apiserver
          {{- include "etcd-and-api-server.container" "" | nindent 10 }}
          {{- include "etcd-and-api-server.probes" . | nindent 10 }}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 64Mi}
          ports:
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "etcd-and-api-server.mounts" . | nindent 12 }}
      volumes:
        {{- include "etcd-and-api-server.volumes" . | nindent 8 }}
