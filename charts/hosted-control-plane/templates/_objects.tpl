{{/* Objects that every component has. */}}

{{/* ServiceAccount, Role and RoleBinding.
     Argument: list context component-name rules [service-account-annotations]. */}}
{{- define "pilothouse.identity" -}}
{{- $named := list (index . 0) (index . 1) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pilothouse.metadata" $named | nindent 2 }}
  {{- with merge (deepCopy (slice . 3 | first | default dict)) ((index . 0).Values.serviceAccountAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $named | nindent 2 }}
rules:
  {{- index . 2 | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "pilothouse.metadata" $named | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "pilothouse.name" $named }}
subjects:
  - kind: ServiceAccount
    name: {{ include "pilothouse.name" $named }}
    namespace: {{ (index . 0).Release.Namespace | quote }}
{{- end }}

{{/* An RBAC rule for named objects. `create` works with resourceNames because the objects are
     created by server-side apply, whose request contains the name.
     Argument: list context group resource suffixes verbs. */}}
{{- define "pilothouse.rule" -}}
{{- $context := index . 0 -}}
- apiGroups: [{{ index . 1 | quote }}]
  resources: [{{ index . 2 }}]
  resourceNames:
    {{- range index . 3 }}
    - {{ include "pilothouse.name" (list $context .) }}
    {{- end }}
  verbs: [{{ index . 4 | join ", " }}]
{{- end }}

{{/* RBAC rules of every supervisor: read the trust bundles, take the restart Lease, and create
     Events. Event names are not known in advance. Argument: list context component-name. */}}
{{- define "pilothouse.supervisorRules" -}}
{{ include "pilothouse.rule" (list (first .) "" "configmaps" (list "trust") (list "get" "watch")) }}
{{ include "pilothouse.rule" (list (first .) "coordination.k8s.io" "leases" (list (printf "restart-%s" (last .))) (list "get" "create" "update" "patch")) }}
- apiGroups: [""]
  resources: [events]
  verbs: [create]
{{- end }}

{{/* PodDisruptionBudget. Argument: list context component-name unhealthy-pod-eviction-policy. */}}
{{- define "pilothouse.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "pilothouse.metadata" (list (index . 0) (index . 1)) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: {{ index . 2 }}
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list (index . 0) (index . 1)) | nindent 6 }}
{{- end }}

{{/* NetworkPolicy, if enabled. Kubelet probes need no rule, because they come from the node.
     Argument: list context component-name ingress-rules metrics-ports [egress-rules]. */}}
{{- define "pilothouse.networkPolicy" -}}
{{- $root := index . 0 -}}
{{- $named := list $root (index . 1) -}}
{{- $policies := $root.Values.networkPolicies -}}
{{- if $policies.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "pilothouse.metadata" $named | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "pilothouse.selector" $named | nindent 6 }}
  policyTypes:
    - Ingress
    {{- if $policies.egress.enabled }}
    - Egress
    {{- end }}
  {{- /* During a rotation, the certificate-authority asks each Pod which keys it uses. `helm test`
         reads each Pod's status too. */}}
  {{- $readers := list "certificate-authority" "test" }}
  {{- $ingress := concat (index . 2) (include "pilothouse.ingressFrom" (list $root $readers (list 8686)) | fromYamlArray) }}
  {{- if $policies.metricsFrom }}
  {{- $ports := list }}
  {{- range index . 3 }}
  {{- $ports = append $ports (dict "protocol" "TCP" "port" (int .)) }}
  {{- end }}
  {{- $ingress = append $ingress (dict "from" $policies.metricsFrom "ports" $ports) }}
  {{- end }}
  ingress:
    {{- toYaml $ingress | nindent 4 }}
  {{- if $policies.egress.enabled }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: hosted-control-plane
              app.kubernetes.io/instance: {{ include "pilothouse.release" $root | quote }}
    - ports:
        {{- range $policies.egress.dnsPorts }}
        - {protocol: UDP, port: {{ int . }}}
        - {protocol: TCP, port: {{ int . }}}
        {{- end }}
    {{- with concat $policies.egress.to (slice . 4 | first | default list) }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* An ingress rule that allows other components. Argument: list context component-names ports. */}}
{{- define "pilothouse.ingressFrom" -}}
{{- $root := index . 0 -}}
- from:
    {{- range index . 1 }}
    - podSelector:
        matchLabels:
          {{- include "pilothouse.selector" (list $root .) | nindent 10 }}
    {{- end }}
  ports:
    {{- range index . 2 }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
{{- end }}

{{/* Rollout strategy of a Deployment: a new Pod must be ready before an old Pod is deleted. The
     progress deadline is long because Pods may wait for etcd or for an API server upgrade.

     Argument: maxSurge. Controllers use 100%, so that all old replicas stop together. Otherwise the
     lease would first move to another old replica, and each new leader needs seconds to fill its
     caches. */}}
{{- define "pilothouse.rollout" -}}
progressDeadlineSeconds: 1800
revisionHistoryLimit: 3
strategy:
  type: RollingUpdate
  rollingUpdate: {maxSurge: {{ . }}, maxUnavailable: 0}
{{- end }}

{{/* IP family policy of a Service. Argument: context. */}}
{{- define "pilothouse.serviceFamily" -}}
{{- with .Values.ipFamilyPolicy -}}
ipFamilyPolicy: {{ . }}
{{- end }}
{{- end }}

{{/*
The rules of a leader-elected component. A standby reads the leader's Pod, whose name is not known in
advance, to see whether its container has exited (ADR 57). Takes (list $ component).
*/}}
{{- define "pilothouse.leaderElectedRules" -}}
{{ include "pilothouse.supervisorRules" . }}
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
{{- end }}
