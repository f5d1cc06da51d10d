{{- $values := .Values.scheduler }}
{{- $image := include "pilothouse.kubernetesImage" (dict "root" $ "image" $values.image "name" "kube-scheduler") }}
{{- $component := dict
      "root" $ "name" "kube-scheduler" "values" $values
      "image" $image "binary" "scheduler-supervisor" "uid" 10005 }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.workloadMetadata" $component | nindent 2 }}
spec:
  replicas: {{ include "pilothouse.replicas" (dict "root" $ "replicas" $values.replicas) }}
  {{- include "pilothouse.rollout" (dict "maxSurge" "100%") | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "pilothouse.controllerGracePeriod" . }}
      {{- include "pilothouse.initContainers" $component | nindent 6 }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- include "pilothouse.arguments" (dict
                  "component" $component
                  "section" "scheduler"
                  "settings" (include "pilothouse.settings.kube-scheduler" .)) | nindent 12 }}
            - --
            - /usr/local/bin/kube-scheduler
            {{- range $values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - {name: https, containerPort: 10259}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}

{{- /* The settings that come from outside the component's own values, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.kube-scheduler" }}
{{ include "pilothouse.settings.leaderElected" (dict "root" $ "section" "scheduler") }}
emulatedVersion: {{ toJson .Values.emulatedVersion }}
featureGates: {{ toJson .Values.featureGates }}
{{- end }}
