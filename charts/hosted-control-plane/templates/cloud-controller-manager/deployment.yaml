{{- if .Values.cloudControllerManager.enabled }}
{{- $values := .Values.cloudControllerManager }}
{{- $image := include "pilothouse.image" (dict "root" $ "image" $values.image "defaultRepository" "" "defaultTag" "") }}
{{- $component := dict
      "root" $ "name" "cloud-controller-manager" "values" $values
      "image" $image "binary" "cloud-controller-manager-supervisor" "uid" 10006 }}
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
                  "section" "cloudControllerManager"
                  "omit" (list "enabled" "command" "serviceAccounts")
                  "settings" (include "pilothouse.settings.cloud-controller-manager" .)) | nindent 12 }}
            - --
            - {{ $values.command }}
            {{- range $values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - {name: https, containerPort: 10258}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
{{- end }}

{{- /* The settings that come from outside the component's own values, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.cloud-controller-manager" }}
{{- $release := include "pilothouse.release" . }}
{{ include "pilothouse.settings.leaderElected" (dict "root" $ "section" "cloudControllerManager") }}
clusterName: {{ include "pilothouse.clusterName" . | quote }}
state:
  settingsRecord: {object: {{ $release }}-settings-record}
{{- end }}
