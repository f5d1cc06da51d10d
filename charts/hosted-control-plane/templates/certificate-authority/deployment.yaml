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
            - run
            - --release={{ include "pilothouse.release" . }}
            - --pod-uid=$(POD_UID)
            - --listen-address={{ include "pilothouse.listen" (list $ 8443) }}
            - --health-address={{ include "pilothouse.listen" (list $ 8686) }}
            - --keep-state={{ .Values.keepStateOnUninstall }}
            {{- with include "pilothouse.keySourceArguments" . }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- if .Values.podMonitor.enabled }}
            - --metrics-client
            {{- end }}
            - --cluster-domain={{ .Values.network.dnsDomain }}
            {{- include "pilothouse.repeated" (list "--service-subnet" .Values.network.serviceSubnets) | nindent 12 }}
            {{- include "pilothouse.repeated" (list "--external-address" (include "pilothouse.externalAddresses" . | fromYamlArray)) | nindent 12 }}
            {{- include "pilothouse.repeated" (list "--certificate-name" .Values.apiServer.certSANs) | nindent 12 }}
            - --service-port={{ .Values.apiServer.service.port }}
            {{- include "pilothouse.repeated" (list "--backup-recipient" .Values.backup.recipients) | nindent 12 }}
            {{- if .Values.konnectivity.enabled }}
            {{- with include "pilothouse.konnectivityAddress" . }}
            - {{ printf "--konnectivity-name=%s" (include "pilothouse.externalHost" .) | quote }}
            {{- else }}
            - --konnectivity-service={{ include "pilothouse.name" (list $ "konnectivity") }}
            {{- end }}
            {{- end }}
            {{- range $profile, $lifetime := $values.lifetimes }}
            - {{ printf "--lifetime=%s=%s" $profile $lifetime | quote }}
            {{- end }}
            {{- with $values.serviceAccountAlgorithm }}
            - --service-account-algorithm={{ . }}
            {{- end }}
            - --service-account-key={{ $values.rotation.serviceAccountKey }}
            {{- /* External verifiers may cache the public keys for an hour (kube-apiserver,
                   pkg/serviceaccount/jwt.go), and an API server publishes a new key only after its
                   restart. The default issuer has no external verifiers. */}}
            {{- $inside := eq (first .Values.apiServer.serviceAccountIssuers) "https://kubernetes.default.svc" }}
            - --service-account-key-notice={{ $values.rotation.serviceAccountKeyNotice | default (ternary "0s" "2h" $inside) }}
            - --service-account-key-overlap={{ $values.rotation.serviceAccountKeyOverlap }}
            - --encryption-key={{ $values.rotation.encryptionKey }}
            - --certificate-authorities={{ $values.rotation.certificateAuthorities }}
            - --certificate-authority-overlap={{ $values.rotation.certificateAuthorityOverlap }}
            {{- if not .Values.nodes.delayCARotation }}
            - --wait-for-nodes=false
            {{- end }}
            - --admin-kubeconfig={{ $values.rotation.adminKubeconfig | int }}
            {{- if $values.tokenReview.enabled }}
            - --token-review
            {{- end }}
            {{- include "pilothouse.logArguments" . | nindent 12 }}
          ports:
            - {name: https, containerPort: 8443}
            - {name: health, containerPort: 8686}
          volumeMounts:
            {{- include "pilothouse.volumeMounts" $component | nindent 12 }}
      volumes:
        {{- include "pilothouse.volumes" $component | nindent 8 }}
