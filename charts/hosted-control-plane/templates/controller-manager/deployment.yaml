{{- $values := .Values.controllerManager }}
{{- $image := include "pilothouse.kubernetesImage" (dict
      "root" $ "image" $values.image "name" "kube-controller-manager") }}
{{- $component := dict
      "root" $ "name" "kube-controller-manager" "values" $values
      "image" $image "binary" "controller-manager-supervisor" "uid" 10004 }}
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
                  "section" "controllerManager"
                  "settings" (include "pilothouse.settings.kube-controller-manager" .)) | nindent 12 }}
            - --
            - /usr/local/bin/kube-controller-manager
            {{- /* A kubelet needs 45 s to leave an API server whose node died, and its last heartbeat
                   can be 10 s older. That exceeds upstream's grace period of 50 s
                   (docs/design/management-cluster.md#node-grace-period). */}}
            {{- $flag := dict "args" $values.extraArgs "flag" "node-monitor-grace-period" }}
            {{- if and (include "pilothouse.hasSeveralApiServers" .) (not (include "pilothouse.flagValue" $flag)) }}
            - "--node-monitor-grace-period=60s"
            {{- end }}
            {{- range $values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - {name: https, containerPort: 10257}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}

{{- /* The settings that come from outside the component's own values, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.kube-controller-manager" }}
{{- $release := include "pilothouse.release" . }}
{{ include "pilothouse.settings.leaderElected" (dict "root" $ "section" "controllerManager") }}
clusterName: {{ include "pilothouse.clusterName" . | quote }}
state:
  settingsRecord: {object: {{ $release }}-settings-record}
emulatedVersion: {{ toJson .Values.emulatedVersion }}
featureGates: {{ toJson .Values.featureGates }}
network:
  serviceSubnets: {{ toJson .Values.network.serviceSubnets }}
  podSubnets: {{ .Values.network.podSubnets | default list | toJson }}
{{- end }}
