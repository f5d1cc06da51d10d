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
            {{- include "pilothouse.arguments" (list $component "clusterBootstrap" list) | nindent 12 }}
          ports:
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
            {{- range $index, $source := .Values.manifests }}
            {{- range $kind, $name := omit $source "directory" }}
            - {name: manifests-{{ $index }}, mountPath: /manifests/{{ lower $kind }}/{{ $name }}, readOnly: true}
            {{- end }}
            {{- end }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
        {{- /* A missing source must not keep the Pod from starting. The status reports it. */}}
        {{- range $index, $source := .Values.manifests }}
        {{- with $source.configMap }}
        - {name: manifests-{{ $index }}, configMap: {name: {{ quote . }}, optional: true}}
        {{- end }}
        {{- with $source.secret }}
        - {name: manifests-{{ $index }}, secret: {secretName: {{ quote . }}, optional: true}}
        {{- end }}
        {{- end }}

{{- define "pilothouse.settings.cluster-bootstrap" }}
{{ include "pilothouse.nodeSettings" . }}
allowUnknownFields: {{ toJson .Values.allowUnknownFields }}
clusterName: {{ include "pilothouse.clusterName" . | quote }}
manifests: {{ .Values.manifests | default list | toJson }}
management:
  release: {{ include "pilothouse.release" . | quote }}
kubeconfigs: {{ include "pilothouse.kubeconfigs" . }}
{{- if .Values.clusterAPI.enabled }}
clusterAPI: {enabled: true}
{{- end }}
network:
  serviceSubnets: {{ toJson .Values.network.serviceSubnets }}
  podSubnets: {{ .Values.network.podSubnets | default list | toJson }}
  dnsDomain: {{ toJson .Values.network.dnsDomain }}
apiServer:
  anonymousIssuerDiscovery: {{ toJson .Values.apiServer.anonymousIssuerDiscovery }}
  encryption: {resources: {{ .Values.apiServer.encryption.resources | default list | toJson }}}
{{- if .Values.cloudControllerManager.enabled }}
cloudControllerManager:
  enabled: true
  serviceAccounts: {{ .Values.cloudControllerManager.serviceAccounts | default list | toJson }}
  {{- /* The settings record holds the name that the provider really uses. */}}
  {{- with include "pilothouse.flagValue" (list .Values.cloudControllerManager.extraArgs "cluster-name") }}
  extraArgs: [{{ printf "--cluster-name=%s" . | quote }}]
  {{- end }}
{{- end }}
advertise:
  {{- with include "pilothouse.nodeProxyAddress" . }}
  apiServerProxy: {address: {{ quote . }}, nodeAddress: {{ include "pilothouse.nodeProxyIP" $ | quote }}}
  {{- end }}
  {{- if include "pilothouse.isRouted" . }}
  routes: {{ include "pilothouse.routedAddresses" . }}
  {{- end }}
  endpoints: {{ include "pilothouse.advertisedEndpoints" . }}
  {{- include "pilothouse.joinSettings" . | nindent 2 }}
  {{- if .Values.konnectivity.enabled }}
  konnectivity: {{ include "pilothouse.advertisedKonnectivity" . }}
  {{- end }}
peers:
  kube-apiserver:
    {{- include "pilothouse.internalApiServer" . | nindent 4 }}
state:
  versionRecord: {object: {{ include "pilothouse.name" (list $ "version-record") }}}
  settingsRecord: {object: {{ include "pilothouse.name" (list $ "settings-record") }}}
{{- end }}
