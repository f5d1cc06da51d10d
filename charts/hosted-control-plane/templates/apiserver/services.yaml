{{- $service := .Values.apiServer.service }}
{{- /* The Service for internal and external clients. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.metadata" (list $ "kube-apiserver") | nindent 2 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  {{- with $service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . | quote }}
  {{- end }}
  selector:
    {{- include "pilothouse.selector" (list $ "kube-apiserver") | nindent 4 }}
  ports:
    - name: https
      port: 6443
      targetPort: https
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
{{- /* Resolves to the ready replicas. Supervisors use it to check version skew. */}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pilothouse.name" (list $ "kube-apiserver-replicas") }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (list $ "kube-apiserver") | nindent 4 }}
spec:
  clusterIP: None
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (list $ "kube-apiserver") | nindent 4 }}
  ports:
    - {name: https, port: 6443, targetPort: https}
    - {name: health, port: 8686, targetPort: health}
---
{{- /* Resolves to all replicas, ready or not. API server supervisors use it to coordinate
       restarts. Controllers use it and check readiness themselves, because cluster DNS caches a
       negative answer for the Service above for 5 s after the first replica is ready. */}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pilothouse.name" (list $ "kube-apiserver-addresses") }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (list $ "kube-apiserver") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (list $ "kube-apiserver") | nindent 4 }}
  ports:
    - {name: https, port: 6443, targetPort: https}
