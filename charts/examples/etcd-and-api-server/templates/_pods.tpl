{{/* Parts that the Pods share. Template names start with the chart name, because all subcharts of
     a parent chart share one namespace of templates. */}}

{{/* Labels. Argument: list context component-name. */}}
{{- define "etcd-and-api-server.labels" -}}
app.kubernetes.io/name: etcd-and-api-server
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Common Pod settings. Argument: the component's user ID. */}}
{{- define "etcd-and-api-server.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
dnsConfig:
  options: [{name: ndots, value: "4"}]
securityContext:
  runAsNonRoot: true
  runAsUser: {{ . }}
  runAsGroup: {{ . }}
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Common container settings. Argument: a capability to add, or "". */}}
{{- define "etcd-and-api-server.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]{{ with . }}, add: [{{ . }}]{{ end }}}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* Environment and probes. Probes go to the supervisor and need no initial delay. */}}
{{- define "etcd-and-api-server.probes" -}}
env:
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
  - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
livenessProbe:
  httpGet: {path: /livez, port: health}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 3
  terminationGracePeriodSeconds: 15
readinessProbe:
  httpGet: {path: /readyz, port: health}
  periodSeconds: 1
  timeoutSeconds: 2
  failureThreshold: 2
{{- end }}

{{/* Init container that copies a supervisor into a volume, so that the upstream image can run it.
     Argument: list context supervisor. */}}
{{- define "etcd-and-api-server.install" -}}
- name: install
  image: {{ (first .).Values.pilothouse.registry }}/{{ last . }}:{{ (first .).Values.pilothouse.tag }}
  imagePullPolicy: {{ (first .).Values.pullPolicy }}
  command: [/{{ last . }}]
  args: [install, /pilothouse]
  {{- include "etcd-and-api-server.container" "" | nindent 2 }}
  volumeMounts: [{name: supervisor, mountPath: /pilothouse}]
{{- end }}

{{/* Flags of every component except the certificate-authority. Argument: context. */}}
{{- define "etcd-and-api-server.arguments" -}}
- run
- --authority-url=https://{{ .Release.Name }}-certificate-authority.{{ .Release.Namespace }}.svc:8443
- --caller-token-file=/var/run/secrets/pilothouse/caller-token
- --trust-config-map={{ .Release.Name }}-trust
- --pod-address=$(POD_IPS)
- --log-format=json
{{- end }}

{{/* Flags of every supervisor. Argument: list context component-name. */}}
{{- define "etcd-and-api-server.supervisor-arguments" -}}
{{ include "etcd-and-api-server.arguments" (first .) }}
- --restart-lease={{ (first .).Release.Name }}-restart-{{ last . }}
{{- end }}

{{- define "etcd-and-api-server.mounts" -}}
- {name: runtime, mountPath: /run/pilothouse}
- {name: caller, mountPath: /var/run/secrets/pilothouse, readOnly: true}
- {name: management, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}

{{- define "etcd-and-api-server.supervisor-mounts" -}}
- {name: supervisor, mountPath: /pilothouse, readOnly: true}
{{ include "etcd-and-api-server.mounts" . }}
{{- end }}

{{/* Each Pod has two tokens: one for the certificate-authority, with its own audience, and one for
     the management cluster's API. */}}
{{- define "etcd-and-api-server.volumes" -}}
- name: runtime
  emptyDir: {medium: Memory, sizeLimit: 8Mi}
- name: caller
  projected:
    sources:
      - serviceAccountToken:
          path: caller-token
          audience: pilothouse.{{ .Release.Namespace }}.{{ .Release.Name }}
          expirationSeconds: 3600
{{ include "etcd-and-api-server.management-volume" . }}
{{- end }}

{{- define "etcd-and-api-server.supervisor-volumes" -}}
- name: supervisor
  emptyDir: {sizeLimit: 32Mi}
{{ include "etcd-and-api-server.volumes" . }}
{{- end }}

{{- define "etcd-and-api-server.management-volume" -}}
- name: management
  projected:
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 3600}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- end }}
