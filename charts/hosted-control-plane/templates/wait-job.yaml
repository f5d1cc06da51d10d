{{- /* Argo CD and Flux wait for a Job, so this one makes them wait until a change is complete
       (docs/design/management-cluster.md#waves). Both apply it after the workloads. */}}
{{- if .Values.waitJob.enabled }}
{{- $component := dict "root" $ "name" "wait" }}
{{- $pod := include "pilothouse.waitPod" . }}
{{- /* Each change gets a new Job. So does each retry of Helm, whose revision is always 1 under Argo CD. */}}
{{- $hash := list .Release.Revision $pod | toJson | sha256sum | trunc 8 }}
{{ include "pilothouse.serviceAccount" $component }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pilothouse.metadata" $component | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims, pods], verbs: [list]}
  - {apiGroups: [apps], resources: [deployments, statefulsets], verbs: [list]}
{{- /* A namespace that denies all other egress would keep the Job from reading the status. */}}
{{- if and .Values.networkPolicies.enabled .Values.networkPolicies.egress.enabled }}
---
{{ include "pilothouse.networkPolicy" (dict "root" $ "name" "test") }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "wait" "suffix" (printf "wait-%s" $hash)) | nindent 2 }}
  annotations:
    {{- /* Flux must not create the Job again after its time to live. */}}
    helm.toolkit.fluxcd.io/driftDetection: disabled
spec:
  backoffLimit: 0
  {{- /* A drain of the Pod's node says nothing about the change. */}}
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
  {{- /* This ends a Job whose Pod does not start. The margin lets a running Pod print the status. */}}
  activeDeadlineSeconds: {{ include "pilothouse.seconds" .Values.waitJob.timeout | add 60 }}
  {{- /* Helm never deletes the objects of a failed upgrade. Argo CD always renders an install, and needs the
         finished Job for the Application's health. */}}
  {{- if .Release.IsUpgrade }}
  ttlSecondsAfterFinished: 3600
  {{- end }}
  template:
    {{- $pod | nindent 4 }}
{{- end }}

{{- /* A hash of the chart and its values. Argument: context. */}}
{{- define "pilothouse.revision" }}
  {{- /* Helm 3 keeps the keys whose default is null, and Helm 4 removes them. */}}
  {{- $values := regexReplaceAll `,"\w+":null` (toJson .Values) "" }}
  {{- $values = regexReplaceAll `"\w+":null,?` $values "" }}
  {{- list $values .Chart.Version (.Files.Get "digests.json") | toJson | sha256sum | trunc 8 }}
{{- end }}

{{- /* The Pod template of that Job. Argument: context. */}}
{{- define "pilothouse.waitPod" }}
  {{- $arguments := list
        "check-release" (include "pilothouse.release" .) "--until-complete"
        (print "--revision=" (include "pilothouse.revision" .))
        (print "--components=" (include "pilothouse.enabledComponents" . | fromYamlArray | join ","))
        (printf "--timeout=%ss" (include "pilothouse.seconds" .Values.waitJob.timeout)) }}
  {{- /* The network policies let the component "test" read the status of each Pod. */}}
  {{- include "pilothouse.commandPod" (dict "root" . "name" "wait" "label" "test" "args" $arguments) }}
{{- end }}
