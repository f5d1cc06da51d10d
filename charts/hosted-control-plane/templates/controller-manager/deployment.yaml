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
            {{- include "pilothouse.child" (list $component "/usr/local/bin/kube-controller-manager" list) | nindent 12 }}
          ports:
            - {name: https, containerPort: 10257}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}

{{- define "pilothouse.settings.kube-controller-manager" }}
{{ include "pilothouse.leaderElectedSettings" (list . "controllerManager") }}
clusterName: {{ include "pilothouse.release" . | quote }}
featureGates: {{ toJson .Values.featureGates }}
network:
  serviceSubnets: {{ toJson .Values.network.serviceSubnets }}
  podSubnets: {{ .Values.network.podSubnets | default list | toJson }}
{{- end }}
