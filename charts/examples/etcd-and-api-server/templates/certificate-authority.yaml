{{- /* Every custom chart needs the certificate-authority. It holds the CA keys and gives the
       supervisors all their certificates and keys. */}}
{{- $name := printf "%s-certificate-authority" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "etcd-and-api-server.labels" (list . "certificate-authority") | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "etcd-and-api-server.labels" (list . "certificate-authority") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "etcd-and-api-server.labels" (list . "certificate-authority") | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "etcd-and-api-server.pod" 10001 | nindent 6 }}
      containers:
        - name: certificate-authority
          image: {{ .Values.pilothouse.registry }}/certificate-authority:{{ .Values.pilothouse.tag }}
          imagePullPolicy: {{ .Values.pullPolicy }}
          command: [/certificate-authority]
          args:
            - run
            - --release={{ .Release.Name }}
            - --pod-uid=$(POD_UID)
            - --keep-state=true
            - --service-subnet={{ .Values.serviceSubnet }}
            - --log-format=json
          {{- include "etcd-and-api-server.container" "" | nindent 10 }}
          {{- include "etcd-and-api-server.probes" . | nindent 10 }}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 64Mi}
          ports:
            - {name: https, containerPort: 8443}
            - {name: health, containerPort: 8686}
          volumeMounts:
            - {name: management, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        {{- include "etcd-and-api-server.management-volume" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "etcd-and-api-server.labels" (list . "certificate-authority") | nindent 4 }}
spec:
  selector:
    {{- include "etcd-and-api-server.labels" (list . "certificate-authority") | nindent 4 }}
  ports: [{name: https, port: 8443, targetPort: https}]
---
{{- /* Owns the runtime objects that an uninstall must delete. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-anchor
  labels:
    {{- include "etcd-and-api-server.labels" (list . "anchor") | nindent 4 }}
