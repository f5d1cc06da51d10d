{{- $values := .Values.konnectivity }}
{{- if $values.enabled }}
{{- $image := include "pilothouse.kubernetesImage" (dict
      "root" $ "image" $values.image
      "name" "kas-network-proxy/proxy-server" "defaultTag" (printf "v%s" $values.version)) }}
{{- $component := dict
      "root" $ "name" "konnectivity" "values" $values
      "image" $image "binary" "konnectivity-supervisor" "uid" 10008 }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.workloadMetadata" $component | nindent 2 }}
spec:
  replicas: {{ include "pilothouse.replicas" (dict "root" $ "replicas" $values.replicas) }}
  {{- if ne (include "pilothouse.konnectivityService" . | fromYaml).type "ClusterIP" }}
  {{- /* A load balancer sends agents to a new server only after its own health checks, commonly three in 30 s. */}}
  minReadySeconds: 30
  {{- end }}
  {{- /* All new servers start together, so that a tunnel does not first move to another old server. */}}
  {{- include "pilothouse.rollout" (dict "maxSurge" "100%") | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" $component | nindent 6 }}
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
            {{- include "pilothouse.arguments" (dict
                  "component" $component
                  "section" "konnectivity"
                  "omit" (list "enabled" "version" "externalAddress" "service")
                  "settings" (include "pilothouse.settings.konnectivity" .)) | nindent 12 }}
            - --
            - /proxy-server
            {{- range $values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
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

{{- /* The settings that come from outside the component's own values, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.konnectivity" }}
{{- $release := include "pilothouse.release" . }}
{{- /* Each server reports the number of servers to the agents. */}}
konnectivity: {{ pick .Values.konnectivity "replicas" | toJson }}
peers:
  kube-apiserver:
    {{- include "pilothouse.internalApiServer" . | nindent 4 }}
  konnectivity:
    service: {{ $release }}-konnectivity-addresses.{{ .Release.Namespace }}.svc
    single: {{ le (int .Values.konnectivity.replicas) 1 }}
{{- end }}
