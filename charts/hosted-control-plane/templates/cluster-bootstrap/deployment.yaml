{{- $values := .Values.clusterBootstrap }}
{{- $component := dict "root" $ "name" "cluster-bootstrap" "binary" "cluster-bootstrap" "uid" 10007 "values" $values "service" true
      "image" (include "pilothouse.pilothouseImage" (list $ $values.image "cluster-bootstrap")) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.metadata" (list $ "cluster-bootstrap") | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  {{- include "pilothouse.rollout" 1 | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "cluster-bootstrap") | nindent 6 }}
  template:
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      {{- /* Each write is atomic, so the process can exit immediately. */}}
      terminationGracePeriodSeconds: 15
      {{- with include "pilothouse.initContainers" $component }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- include "pilothouse.commonArguments" $component | nindent 12 }}
            - --pod-address=$(POD_IP)
            - --api-server={{ include "pilothouse.internalApiServerURL" . }}
            {{- with include "pilothouse.hibernationArguments" . }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- include "pilothouse.endpointArguments" . | nindent 12 }}
            {{- include "pilothouse.nodeArguments" . | nindent 12 }}
            {{- include "pilothouse.konnectivityArguments" . | nindent 12 }}
            {{- if .Values.apiServer.anonymousIssuerDiscovery }}
            - --anonymous-issuer-discovery
            {{- end }}
            {{- include "pilothouse.repeated" (list "--encrypted-resource" .Values.apiServer.encryption.resources) | nindent 12 }}
          ports:
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
