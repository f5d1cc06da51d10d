{{- $values := .Values.controllerManager }}
{{- $component := dict "root" $ "name" "kube-controller-manager" "binary" "controller-manager-supervisor" "uid" 10004 "values" $values
      "image" (include "pilothouse.kubernetesImage" (list $ $values.image "kube-controller-manager")) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.metadata" (list $ "kube-controller-manager") | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  {{- include "pilothouse.rollout" "100%" | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "kube-controller-manager") | nindent 6 }}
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
            {{- include "pilothouse.arguments" (list $component "controllerManager" list) | nindent 12 }}
            {{- /* A kubelet needs 45 s to leave an API server whose node died, and its last heartbeat
                   can be 10 s older. That exceeds upstream's grace period of 50 s (ADR 56). */}}
            {{- $own := list }}
            {{- if and (gt (int .Values.apiServer.replicas) 1) (not (include "pilothouse.flagValue" (list $values.extraArgs "node-monitor-grace-period"))) }}
            {{- $own = list "--node-monitor-grace-period=60s" }}
            {{- end }}
            {{- include "pilothouse.child" (list $component "/usr/local/bin/kube-controller-manager" $own) | nindent 12 }}
          ports:
            - {name: https, containerPort: 10257}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}

{{- define "pilothouse.settings.kube-controller-manager" }}
{{ include "pilothouse.leaderElectedSettings" (list . "controllerManager") }}
clusterName: {{ include "pilothouse.clusterName" . | quote }}
state:
  settingsRecord: {object: {{ include "pilothouse.name" (list $ "settings-record") }}}
emulatedVersion: {{ toJson .Values.emulatedVersion }}
featureGates: {{ toJson .Values.featureGates }}
network:
  serviceSubnets: {{ toJson .Values.network.serviceSubnets }}
  podSubnets: {{ .Values.network.podSubnets | default list | toJson }}
{{- end }}
