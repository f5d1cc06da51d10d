{{- $api := .Values.apiServer }}
{{- $annotations := dict }}
{{- $direct := $api.directEgress | default list }}
{{- if $api.audit.enabled }}
  {{- $policy := dict
        "apiVersion" "audit.k8s.io/v1" "kind" "Policy"
        "omitStages" $api.audit.omitStages "rules" $api.audit.rules }}
  {{- $_ := set $annotations "pilothouse.io/audit-policy" (toJson $policy) }}
{{- end }}
{{- with $api.jwtAuthenticators }}
  {{- $_ := set $annotations "pilothouse.io/jwt-authenticators" (toJson .) }}
{{- end }}
{{- $image := include "pilothouse.kubernetesImage" (dict "root" $ "image" $api.image "name" "kube-apiserver") }}
{{- /* kube-apiserver does not use NET_BIND_SERVICE, but the upstream image sets it on the binary
       (build/server-image/kube-apiserver/Dockerfile). Without it, exec fails with EPERM. */}}
{{- $component := dict
      "root" $ "name" "kube-apiserver" "values" $api
      "image" $image "binary" "apiserver-supervisor" "uid" 10003
      "annotations" $annotations "capability" "NET_BIND_SERVICE" }}
{{- /* A pause removes an autoscaled Deployment, because the autoscaler owns its replica count
       (docs/design/management-cluster.md#autoscaling). */}}
{{- if not (and $api.autoscaled .Values.paused) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.workloadMetadata" $component | nindent 2 }}
spec:
  {{- if not $api.autoscaled }}
  replicas: {{ include "pilothouse.replicas" (dict "root" $ "replicas" $api.replicas) }}
  {{- end }}
  {{- if and (include "pilothouse.hasApiLoadBalancer" .) (not (include "pilothouse.hasSeveralApiServers" .)) }}
  {{- /* A load balancer that targets Pods can drop the old Pod as soon as it is deleted. It uses the new Pod
         only after its own health checks, commonly three in 30 s. */}}
  minReadySeconds: 30
  {{- end }}
  {{- include "pilothouse.rollout" (dict "maxSurge" 1) | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "pilothouse.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "pilothouse.podSpec" $component | nindent 6 }}
      {{- if and .Values.konnectivity.enabled (not (has "kubernetes.default.svc:443" $direct)) }}
      {{- /* kube-apiserver takes this name to mean itself and uses no egress selection for it. In this
             Pod, the name would resolve to the management cluster's API. */}}
      hostAliases:
        - {ip: 127.0.0.1, hostnames: [kubernetes.default.svc]}
      {{- end }}
      {{- $shutdownTime := include "pilothouse.apiServerShutdownTime" . }}
      terminationGracePeriodSeconds: {{ $api.terminationGracePeriodSeconds | default $shutdownTime | int }}
      {{- include "pilothouse.initContainers" $component | nindent 6 }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- $omitted := list
                  "service" "externalAddresses" "endpointAddresses" "tlsRoute" "ingress" "certSANs"
                  "jwtAuthenticators" "audit" "autoscaled" "listConcurrencyShares" }}
            {{- include "pilothouse.arguments" (dict
                  "component" $component
                  "section" "apiServer"
                  "omit" $omitted
                  "settings" (include "pilothouse.settings.kube-apiserver" .)) | nindent 12 }}
            - --
            - /usr/local/bin/kube-apiserver
            {{- if $api.audit.enabled }}
            - "--audit-policy-file=/etc/pilothouse/audit/policy.json"
            - "--audit-log-path=-"
            {{- end }}
            {{- range $api.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            {{- if include "pilothouse.hibernates" . }}
            {{- /* The Service targets the name, so old and new Pods both serve while hibernation is turned on. */}}
            - {name: https, containerPort: 6444}
            - {name: direct, containerPort: 6443}
            {{- else }}
            - {name: https, containerPort: 6443}
            {{- end }}
            {{- if include "pilothouse.nodeProxyAddress" . }}
            - {name: node-proxy, containerPort: 6445}
            {{- end }}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
            {{- if include "pilothouse.hasExternalEtcd" . }}
            - {name: etcd-client, mountPath: /etc/pilothouse/etcd-client, readOnly: true}
            {{- end }}
            {{- if $api.jwtAuthenticators }}
            - {name: authentication, mountPath: /etc/pilothouse/authentication, readOnly: true}
            {{- end }}
            {{- if include "pilothouse.usesKMS" . }}
            - {name: kms, mountPath: /run/kms}
            {{- end }}
            {{- if $api.audit.enabled }}
            - {name: audit, mountPath: /etc/pilothouse/audit, readOnly: true}
            {{- end }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
        {{- if include "pilothouse.hasExternalEtcd" . }}
        - name: etcd-client
          secret: {secretName: {{ quote (.Values.etcd.external).secretName }}}
        {{- end }}
        {{- if $api.jwtAuthenticators }}
        - name: authentication
          {{- include "pilothouse.annotationFile" (dict "name" "jwt-authenticators" "path" "jwt.json") | nindent 10 }}
        {{- end }}
        {{- if include "pilothouse.usesKMS" . }}
        - name: kms
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        {{- end }}
        {{- if $api.audit.enabled }}
        - name: audit
          {{- include "pilothouse.annotationFile" (dict "name" "audit-policy" "path" "policy.json") | nindent 10 }}
        {{- end }}
{{- end }}

{{- /* The settings that come from outside the component's own values, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.kube-apiserver" }}
{{- $release := include "pilothouse.release" . }}
apiServer:
  shutdown: {delay: {{ include "pilothouse.apiServerShutdownDelay" . }}s}
  {{- if .Values.apiServer.jwtAuthenticators }}
  jwtAuthenticatorsFile: /etc/pilothouse/authentication/jwt.json
  {{- end }}
{{- if include "pilothouse.nodeProxyAddress" . }}
instance: {ports: {nodeProxy: 6445}}
{{- end }}
kubernetesVersion: {{ include "pilothouse.kubernetesVersion" . | quote }}
emulatedVersion: {{ toJson .Values.emulatedVersion }}
{{- if not (or .Values.kubernetesVersion .Values.emulatedVersion) }}
versionIsDefault: true
{{- end }}
featureGates: {{ toJson .Values.featureGates }}
{{- /* The supervisor rejects a version that does not accept the gates for the nodes
       (docs/design/settings.md#feature-gates). */}}
{{- with (.Values.nodes.kubeletConfiguration).featureGates }}
nodes:
  kubeletConfiguration:
    featureGates: {{ toJson . }}
{{- end }}
{{- $proxy := .Values.addons.kubeProxy }}
{{- $followsVersion := and $proxy.enabled (not (or ($proxy.image).tag ($proxy.image).digest)) }}
{{- if and $followsVersion ($proxy.configuration).featureGates }}
addons:
  kubeProxy:
    configuration:
      featureGates: {{ toJson $proxy.configuration.featureGates }}
{{- end }}
network: {{ pick .Values.network "serviceSubnets" | toJson }}
{{- if include "pilothouse.hibernates" . }}
hibernation: {{ toJson .Values.hibernation }}
{{- end }}
{{- if include "pilothouse.hasExternalEtcd" . }}
etcd:
  external: {{ omit .Values.etcd.external "secretName" | toJson }}
credentials:
  files: {apiserver-etcd-client: /etc/pilothouse/etcd-client}
{{- end }}
peers:
  {{- if not (include "pilothouse.hasExternalEtcd" .) }}
  etcd:
    url: https://{{ $release }}-etcd.{{ .Release.Namespace }}.svc:2379
    service: {{ $release }}-etcd-peers.{{ .Release.Namespace }}.svc
  {{- end }}
  kube-apiserver:
    service: {{ $release }}-kube-apiserver-addresses.{{ .Release.Namespace }}.svc
    readyService: {{ $release }}-kube-apiserver-replicas.{{ .Release.Namespace }}.svc
    single: {{ not (include "pilothouse.hasSeveralApiServers" .) }}
  {{- if .Values.konnectivity.enabled }}
  konnectivity:
    service: {{ $release }}-konnectivity-addresses.{{ .Release.Namespace }}.svc
  {{- end }}
state:
  {{- if include "pilothouse.hasExternalEtcd" . }}
  clusterRecord: {object: {{ $release }}-etcd-record}
  {{- end }}
  versionRecord: {object: {{ $release }}-version-record}
  settingsRecord: {object: {{ $release }}-settings-record}
{{- end }}
