{{- $values := .Values.konnectivity }}
{{- if $values.enabled }}
{{- $component := dict "root" $ "name" "konnectivity" "binary" "konnectivity-supervisor" "uid" 10008 "values" $values
      "image" (include "pilothouse.mirroredImage" (list $ $values.image (printf "%s/kas-network-proxy/proxy-server" .Values.images.kubernetes) (printf "v%s" $values.version))) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.metadata" (list $ "konnectivity") | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  {{- /* All new servers start together, so that a tunnel does not first move to another old server. */}}
  {{- include "pilothouse.rollout" "100%" | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "konnectivity") | nindent 6 }}
  template:
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      {{- /* 30 s to hand over and drain, 10 s to exit, and 5 s in case the server has to be killed. */}}
      terminationGracePeriodSeconds: 45
      {{- include "pilothouse.initContainers" $component | nindent 6 }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- $omitted := list "enabled" "version" "externalAddress" "service" }}
            {{- include "pilothouse.arguments" (list $component "konnectivity" $omitted) | nindent 12 }}
            {{- include "pilothouse.child" (list $component "/proxy-server" list) | nindent 12 }}
          ports:
            - {name: agent, containerPort: 8132}
            - {name: tunnel, containerPort: 8131}
            - {name: metrics, containerPort: 8092}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
{{- end }}

{{- define "pilothouse.settings.konnectivity" }}
{{- /* Each server reports the number of servers to the agents. */}}
konnectivity: {{ pick .Values.konnectivity "replicas" | toJson }}
peers:
  kube-apiserver:
    {{- include "pilothouse.internalApiServer" . | nindent 4 }}
  konnectivity:
    service: {{ include "pilothouse.host" (list $ "konnectivity-addresses") }}
    single: {{ le (int .Values.konnectivity.replicas) 1 }}
{{- end }}
