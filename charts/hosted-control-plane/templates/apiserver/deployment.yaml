{{- $api := .Values.apiServer }}
{{- $kms := $api.encryption.kms }}
{{- $annotations := dict }}
{{- $direct := $api.directEgress | default list }}
{{- if $api.audit.enabled }}
{{- /* The policy is a Pod annotation, so each Pod keeps the policy it was created with. With a
       ConfigMap, a restarted old API server would read the new policy, which may be invalid. */}}
{{- $policy := dict "apiVersion" "audit.k8s.io/v1" "kind" "Policy" "omitStages" $api.audit.omitStages "rules" $api.audit.rules }}
{{- $_ := set $annotations "pilothouse.io/audit-policy" (toJson $policy) }}
{{- end }}
{{- /* kube-apiserver does not use NET_BIND_SERVICE, but the upstream image sets it on the binary
       (build/server-image/kube-apiserver/Dockerfile). Without it, exec fails with EPERM. */}}
{{- $component := dict "root" $ "name" "kube-apiserver" "binary" "apiserver-supervisor" "uid" 10003 "values" $api "annotations" $annotations
      "capability" "NET_BIND_SERVICE"
      "image" (include "pilothouse.kubernetesImage" (list $ $api.image "kube-apiserver")) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pilothouse.metadata" (list $ "kube-apiserver") | nindent 2 }}
spec:
  replicas: {{ $api.replicas }}
  {{- include "pilothouse.rollout" 1 | nindent 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "kube-apiserver") | nindent 6 }}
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
      terminationGracePeriodSeconds: {{ include "pilothouse.apiServerGracePeriod" . }}
      {{- include "pilothouse.initContainers" $component | nindent 6 }}
      containers:
        - {{- include "pilothouse.container" $component | nindent 10 }}
          args:
            {{- $omitted := list "service" "externalAddresses" "endpointAddresses" "tlsRoute" "ingress" "certSANs" "jwtAuthenticators" "audit" }}
            {{- include "pilothouse.arguments" (list $component "apiServer" $omitted) | nindent 12 }}
            {{- $own := list }}
            {{- if $api.audit.enabled }}
            {{- $own = list "--audit-policy-file=/etc/pilothouse/audit/policy.json" "--audit-log-path=-" }}
            {{- end }}
            {{- include "pilothouse.child" (list $component "/usr/local/bin/kube-apiserver" $own) | nindent 12 }}
          ports:
            {{- if (.Values.hibernation).after }}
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
            {{- if (.Values.etcd.external).endpoints }}
            - {name: etcd-client, mountPath: /etc/pilothouse/etcd-client, readOnly: true}
            {{- end }}
            {{- if $api.jwtAuthenticators }}
            - {name: authentication, mountPath: /etc/pilothouse/authentication, readOnly: true}
            {{- end }}
            {{- if ne $kms.mode "Disabled" }}
            - {name: kms, mountPath: /run/kms}
            {{- end }}
            {{- if $api.audit.enabled }}
            - {name: audit, mountPath: /etc/pilothouse/audit, readOnly: true}
            {{- end }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
        {{- if (.Values.etcd.external).endpoints }}
        - name: etcd-client
          secret: {secretName: {{ quote (.Values.etcd.external).secretName }}}
        {{- end }}
        {{- if $api.jwtAuthenticators }}
        - name: authentication
          configMap: {name: {{ include "pilothouse.name" (list $ "authentication") }}}
        {{- end }}
        {{- if ne $kms.mode "Disabled" }}
        - name: kms
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        {{- end }}
        {{- if $api.audit.enabled }}
        - name: audit
          downwardAPI:
            items: [{path: policy.json, fieldRef: {fieldPath: "metadata.annotations['pilothouse.io/audit-policy']"}}]
        {{- end }}

{{- define "pilothouse.settings.kube-apiserver" }}
apiServer:
  shutdown: {delay: {{ include "pilothouse.apiServerShutdownDelay" . }}s}
  {{- if .Values.apiServer.jwtAuthenticators }}
  jwtAuthenticatorsFile: /etc/pilothouse/authentication/jwt.json
  {{- end }}
{{- if include "pilothouse.nodeProxyAddress" . }}
instance: {ports: {nodeProxy: 6445}}
{{- end }}
allowUnknownFields: {{ toJson .Values.allowUnknownFields }}
emulatedVersion: {{ toJson .Values.emulatedVersion }}
featureGates: {{ toJson .Values.featureGates }}
network: {{ pick .Values.network "serviceSubnets" | toJson }}
{{- if (.Values.hibernation).after }}
hibernation: {{ toJson .Values.hibernation }}
{{- end }}
{{- if (.Values.etcd.external).endpoints }}
etcd:
  external: {{ omit .Values.etcd.external "secretName" | toJson }}
credentials:
  files: {apiserver-etcd-client: /etc/pilothouse/etcd-client}
{{- end }}
peers:
  {{- if not (.Values.etcd.external).endpoints }}
  etcd:
    url: https://{{ include "pilothouse.host" (list $ "etcd") }}:2379
    service: {{ include "pilothouse.host" (list $ "etcd-peers") }}
  {{- end }}
  kube-apiserver:
    service: {{ include "pilothouse.host" (list $ "kube-apiserver-addresses") }}
    readyService: {{ include "pilothouse.host" (list $ "kube-apiserver-replicas") }}
    single: {{ le (int .Values.apiServer.replicas) 1 }}
  {{- if .Values.konnectivity.enabled }}
  konnectivity:
    service: {{ include "pilothouse.host" (list $ "konnectivity-addresses") }}
  {{- end }}
state:
  {{- if (.Values.etcd.external).endpoints }}
  clusterRecord: {object: {{ include "pilothouse.name" (list $ "etcd-record") }}}
  {{- end }}
  versionRecord: {object: {{ include "pilothouse.name" (list $ "version-record") }}}
  settingsRecord: {object: {{ include "pilothouse.name" (list $ "settings-record") }}}
{{- end }}
