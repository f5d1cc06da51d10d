{{/* Objects that every component has. _names.tpl describes the argument "component". */}}

{{/* A ServiceAccount, and its binding to the Role of the same name. Argument: component, optionally with
     annotations.

     The Roles are in each folder's rbac.yaml. `create` works with resourceNames there, because the
     objects are created by server-side apply, whose request contains the name. */}}
{{- define "pilothouse.serviceAccount" -}}
{{- $name := printf "%s-%s" (include "pilothouse.release" .root) .name }}
{{- $sharedAnnotations := .root.Values.serviceAccountAnnotations | default dict -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pilothouse.metadata" . | nindent 2 }}
  {{- with merge (.annotations | default dict | deepCopy) $sharedAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "pilothouse.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .root.Release.Namespace | quote }}
{{- end }}

{{/* RBAC rules of every supervisor: read the trust bundles, take the restart Lease, and create
     Events. Event names are not known in advance. Argument: component. */}}
{{- define "pilothouse.supervisorRules" -}}
{{- $release := include "pilothouse.release" .root -}}
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [{{ $release }}-trust]
  verbs: [get, watch]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [{{ $release }}-restart-{{ .name }}]
  verbs: [get, create, update, patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
{{- end }}

{{/* RBAC rules of a leader-elected component. A standby reads the leader's Pod, whose name is not known
     in advance, to see whether its container has exited (docs/design/supervisors.md#lease-release).
     Argument: component. */}}
{{- define "pilothouse.leaderElectedRules" -}}
{{ include "pilothouse.supervisorRules" . }}
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
{{- end }}

{{/* A PodDisruptionBudget. Argument: component, optionally with unhealthyPodEvictionPolicy. */}}
{{- define "pilothouse.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "pilothouse.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: {{ .unhealthyPodEvictionPolicy | default "AlwaysAllow" }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" . | nindent 6 }}
{{- end }}

{{/* A NetworkPolicy, if they are enabled. Kubelet probes need no rule, because they come from the node.
     Argument: component with metricsPorts, and optionally with the lists of rules ingress and egress. */}}
{{- define "pilothouse.networkPolicy" -}}
{{- $policies := .root.Values.networkPolicies }}
{{- /* During a rotation, the certificate-authority asks each Pod which keys it uses. `helm test`
       reads each Pod's status too. */}}
{{- $readers := dict "root" .root "components" (list "certificate-authority" "test") "ports" (list 8686) }}
{{- $ingress := append (.ingress | default list) (include "pilothouse.ingressRule" $readers | fromYaml) }}
{{- if $policies.metricsFrom }}
  {{- $ports := list }}
  {{- range $port := .metricsPorts }}
    {{- $ports = append $ports (dict "protocol" "TCP" "port" $port) }}
  {{- end }}
  {{- $ingress = append $ingress (dict "from" $policies.metricsFrom "ports" $ports) }}
{{- end }}
{{- if $policies.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "pilothouse.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "pilothouse.selector" . | nindent 6 }}
  policyTypes:
    - Ingress
    {{- if $policies.egress.enabled }}
    - Egress
    {{- end }}
  ingress:
    {{- toYaml $ingress | nindent 4 }}
  {{- if $policies.egress.enabled }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: hosted-control-plane
              app.kubernetes.io/instance: {{ include "pilothouse.release" .root | quote }}
    - ports:
        {{- range $policies.egress.dnsPorts }}
        - {protocol: UDP, port: {{ int . }}}
        - {protocol: TCP, port: {{ int . }}}
        {{- end }}
    {{- with concat $policies.egress.to (.egress | default list) }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* An ingress rule that allows other components, as YAML. Argument: dict with root, components (a list
     of names) and ports. */}}
{{- define "pilothouse.ingressRule" -}}
from:
  {{- range $name := .components }}
  - podSelector:
      matchLabels:
        {{- include "pilothouse.selector" (dict "root" $.root "name" $name) | nindent 8 }}
  {{- end }}
ports:
  {{- range $port := .ports }}
  - {protocol: TCP, port: {{ $port }}}
  {{- end }}
{{- end }}

{{/* Rollout strategy of a Deployment: a new Pod must be ready before an old Pod is deleted. The
     progress deadline is long because Pods may wait for etcd or for an API server upgrade.

     Argument: dict with maxSurge. Controllers use 100%, so that all old replicas stop together.
     Otherwise the lease would first move to another old replica, and each new leader needs seconds
     to fill its caches. */}}
{{- define "pilothouse.rollout" -}}
progressDeadlineSeconds: 1800
revisionHistoryLimit: 3
strategy:
  type: RollingUpdate
  rollingUpdate: {maxSurge: {{ .maxSurge }}, maxUnavailable: 0}
{{- end }}

{{/* The `ipFamilyPolicy` field of a Service, if it is set. Argument: context. */}}
{{- define "pilothouse.serviceFamily" -}}
{{- with .Values.ipFamilyPolicy -}}
ipFamilyPolicy: {{ . }}
{{- end }}
{{- end }}
