{{- if .Values.cloudControllerManager.enabled }}
{{- $values := .Values.cloudControllerManager }}
{{- $component := dict "root" $ "name" "cloud-controller-manager" "binary" "cloud-controller-manager-supervisor" "uid" 10006 "values" $values
      "image" (include "pilothouse.mirroredImage" (list $ $values.image "" "")) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.metadata" (list $ "cloud-controller-manager") | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  {{- include "pilothouse.rollout" "100%" | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "cloud-controller-manager") | nindent 6 }}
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
            {{- include "pilothouse.arguments" (list $component "cloudControllerManager" (list "enabled" "command" "serviceAccounts")) | nindent 12 }}
            {{- include "pilothouse.child" (list $component $values.command list) | nindent 12 }}
          ports:
            - {name: https, containerPort: 10258}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
{{- end }}

{{- define "pilothouse.settings.cloud-controller-manager" }}
{{ include "pilothouse.leaderElectedSettings" (list . "cloudControllerManager") }}
clusterName: {{ include "pilothouse.clusterName" . | quote }}
state:
  settingsRecord: {object: {{ include "pilothouse.name" (list $ "settings-record") }}}
{{- end }}
