{{- $api := .Values.apiServer }}
{{- $kms := $api.encryption.kms }}
{{- $annotations := dict }}
{{- $direct := include "pilothouse.directEgress" . | fromYamlArray }}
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
            {{- include "pilothouse.supervisorArguments" $component | nindent 12 }}
            - --etcd-endpoint=https://{{ include "pilothouse.host" (list $ "etcd") }}:2379
            - --etcd-members={{ include "pilothouse.host" (list $ "etcd-peers") }}:2379
            - --version-record-config-map={{ include "pilothouse.name" (list $ "version-record") }}
            - --api-server-replicas={{ include "pilothouse.host" (list $ "kube-apiserver-replicas") }}:6443
            - --api-server-supervisors={{ include "pilothouse.host" (list $ "kube-apiserver-addresses") }}:8686
            - --advertise-address=$(POD_IP)
            {{- if .Values.konnectivity.enabled }}
            - --konnectivity-supervisors={{ include "pilothouse.host" (list $ "konnectivity-addresses") }}:8686
            {{- include "pilothouse.repeated" (list "--direct-egress" $direct) | nindent 12 }}
            {{- end }}
            - {{ printf "--bind-address=%s" .Values.listenAddress | quote }}
            {{- include "pilothouse.repeated" (list "--service-subnet" .Values.network.serviceSubnets) | nindent 12 }}
            {{- include "pilothouse.repeated" (list "--service-account-issuer" $api.serviceAccountIssuers) | nindent 12 }}
            - --shutdown-delay={{ include "pilothouse.apiServerShutdownDelay" . }}s
            - --watch-grace-period={{ include "pilothouse.seconds" $api.shutdown.watchGracePeriod }}s
            - --shutdown-send-retry-after={{ $api.shutdown.sendRetryAfter }}
            - --min-restart-delay={{ include "pilothouse.apiServerMinRestartDelay" . }}s
            {{- if gt (int $api.replicas) 1 }}
            - --replica-service={{ include "pilothouse.host" (list $ "kube-apiserver-addresses") }}:8686
            {{- with $api.goawayChance }}
            - --goaway-chance={{ . }}
            {{- end }}
            {{- end }}
            {{- with (.Values.hibernation).after }}
            - --hibernate-after={{ include "pilothouse.seconds" . }}s
            {{- include "pilothouse.hibernationArguments" $ | nindent 12 }}
            {{- end }}
            {{- if $api.jwtAuthenticators }}
            - --jwt-authenticators=/etc/pilothouse/authentication/jwt.json
            {{- end }}
            {{- if $api.anonymousIssuerDiscovery }}
            - --anonymous-issuer-discovery
            {{- end }}
            {{- include "pilothouse.repeated" (list "--encrypted-resource" $api.encryption.resources) | nindent 12 }}
            {{- if ne $kms.mode "Disabled" }}
            - {{ printf "--kms-socket=%s" $kms.socket | quote }}
            - {{ printf "--kms-name=%s" $kms.name | quote }}
            - --kms-timeout={{ include "pilothouse.seconds" $kms.timeout }}s
            {{- end }}
            {{- if eq $kms.mode "DecryptOnly" }}
            - --kms-decrypt-only
            {{- end }}
            {{- $own := include "pilothouse.featureGates" . | fromYamlArray }}
            {{- if $api.audit.enabled }}
            {{- $own = concat $own (list "--audit-policy-file=/etc/pilothouse/audit/policy.json" "--audit-log-path=-") }}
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
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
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
