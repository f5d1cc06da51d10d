{{- /* Argo CD updates an Application only when those of the earlier sync waves are healthy, as
       argo-cd-health.yaml defines it. Each Application holds its own copy of the values, so a commit
       cannot reach it sooner. */}}
{{- if and (eq .Values.tool "argo-cd") (not .Values.output) }}
{{- /* Without the health check, all waves would run at once. Argo CD lets a chart read no object, so the API
       server makes the check. */}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: pilothouse-waves
  annotations: {argocd.argoproj.io/sync-wave: "-1"}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector:
      matchExpressions: [{key: pilothouse.io/wave, operator: Exists}]
    resourceRules:
      - {apiGroups: [argoproj.io], apiVersions: ["*"], resources: [applications], operations: [CREATE, UPDATE]}
  matchConditions:
    - name: changes-a-tenant
      expression: oldObject == null || dyn(oldObject).spec.?source != dyn(object).spec.?source
  validations:
    - expression: >-
        params.?data[?'resource.customizations.health.argoproj.io_Application'].orValue('')
        .contains('pilothouse.io/wave')
      reason: Forbidden
      message: >-
        The ConfigMap argocd-cm lacks the health check for the waves. Run the fleet's setup.sh. If you manage
        argocd-cm from Git, add the entry of argo-cd-health.yaml there.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: pilothouse-waves
  annotations: {argocd.argoproj.io/sync-wave: "-1"}
spec:
  policyName: pilothouse-waves
  paramRef: {name: argocd-cm, namespace: {{ quote .Release.Namespace }}, parameterNotFoundAction: Deny}
  validationActions: [Deny]

{{- $fleet := include "fleet.read" . | fromJson }}
{{- include "fleet.namespaces" $fleet.tenants }}
{{- range $fleet.tenants }}
{{- /* A paused Cluster, a dead worker or a failed refresh of a Secret says nothing about the change. */}}
{{- $values := include "fleet.completeValues" (dict "fleet" $fleet "tenant" .) | fromJson }}
{{- $customGroups := list "gateway.networking.k8s.io" "monitoring.coreos.com" }}
{{- range $object := $values.extraObjects }}
  {{- $group := dig "apiVersion" "" ($object | default dict) | toString | dir }}
  {{- $isBuiltIn := has $group (list "." "apps" "autoscaling" "batch" "networking.k8s.io" "policy" "rbac.authorization.k8s.io") }}
  {{- if not $isBuiltIn }}
    {{- $customGroups = append $customGroups $group }}
  {{- end }}
  {{- if and $object (kindIs "map" $object.metadata) }}
    {{- $_ := merge $object.metadata (dict "annotations" (dict "argocd.argoproj.io/ignore-healthcheck" "true")) }}
  {{- end }}
{{- end }}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: {{ .namespace }}
  namespace: {{ $.Release.Namespace }}
  labels:
    pilothouse.io/wave: {{ quote .wave }}
  annotations:
    argocd.argoproj.io/sync-wave: {{ quote .wave }}
    {{- /* A server-side diff would reject a change of etcd.storage before its Job can run. */}}
    argocd.argoproj.io/compare-options: ServerSideDiff=false
    {{- include "fleet.keep" $ | nindent 4 }}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc", namespace: {{ .namespace }}}
  source:
    repoURL: {{ $.Values.chart.repository }}
    chart: hosted-control-plane
    targetRevision: {{ quote $.Values.chart.version }}
    helm:
      releaseName: {{ quote .name }}
      skipTests: true
      values: |
        {{- toYaml $values | nindent 8 }}
  {{- /* Argo CD does not know the defaults that a CRD adds to the entries of a list, and would never be in
         sync. Each commit still applies these lists. */}}
  ignoreDifferences:
    {{- range uniq $customGroups | sortAlpha }}
    - {group: {{ quote . }}, kind: "*", jqPathExpressions: [".spec | .. | arrays"]}
    {{- end }}
  {{- /* Each entry of the history would be another copy of the values. */}}
  revisionHistoryLimit: 0
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    syncOptions: [ServerSideApply=true]
{{- end }}
{{- end }}
