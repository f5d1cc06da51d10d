{{- $values := .Values.certificateAuthority }}
{{- $component := dict "root" $ "name" "certificate-authority" "binary" "certificate-authority" "uid" 10001 "values" $values "service" true
      "image" (include "pilothouse.pilothouseImage" (list $ $values.image "certificate-authority")) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.metadata" (list $ "certificate-authority") | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  {{- include "pilothouse.rollout" 1 | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "certificate-authority") | nindent 6 }}
  template:
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      {{- /* The process only has to finish open requests. */}}
      terminationGracePeriodSeconds: 15
      {{- with include "pilothouse.initContainers" $component }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- include "pilothouse.arguments" (list $component "certificateAuthority" (list "evictUnreachablePods" "tokenReview")) | nindent 12 }}
            - --set=instance.podUID=$(POD_UID)
          ports:
            - {name: https, containerPort: 8443}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}

{{- define "pilothouse.settings.certificate-authority" }}
{{- $api := .Values.apiServer }}
certificateAuthority:
  evictUnreachablePods: {{ and .Values.certificateAuthority.evictUnreachablePods .Values.podDisruptionBudgets }}
  tokenReview: {{ omit .Values.certificateAuthority.tokenReview "createClusterRole" | toJson }}
management:
  release: {{ include "pilothouse.release" . | quote }}
state:
  settingsRecord: {object: {{ include "pilothouse.name" (list $ "settings-record") }}}
keepStateOnUninstall: {{ toJson .Values.keepStateOnUninstall }}
network: {{ pick .Values.network "serviceSubnets" "dnsDomain" | toJson }}
nodes: {{ pick .Values.nodes "delayCARotation" | toJson }}
{{- if .Values.clusterAPI.enabled }}
clusterAPI: {enabled: true}
{{- end }}
kubeconfigs:
  {{- range $name, $_ := include "pilothouse.kubeconfigs" . | fromJson }}
  {{ quote $name }}: []
  {{- end }}
podMonitor: {{ pick .Values.podMonitor "enabled" | toJson }}
apiServer:
  service: {{ pick $api.service "port" | toJson }}
  externalAddresses: {{ include "pilothouse.externalAddresses" . | fromYamlArray | toJson }}
  certSANs: {{ $api.certSANs | default list | toJson }}
  {{- /* The first issuer decides how early a new key is published. */}}
  serviceAccountIssuers: [{{ first $api.serviceAccountIssuers | toJson }}]
{{- with .Values.backup.recipients }}
backup: {recipients: {{ toJson . }}}
{{- end }}
{{- if .Values.konnectivity.enabled }}
advertise:
  konnectivity: {{ include "pilothouse.advertisedKonnectivity" . }}
{{- end }}
{{ include "pilothouse.keySourceSettings" . }}
{{- end }}
