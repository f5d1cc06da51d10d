{{- if .Values.prometheusRule.enabled }}
{{- $values := .Values.prometheusRule }}
{{- $release := include "pilothouse.release" . }}
{{- /* Aggregation drops these labels from a result, and Alertmanager routes by them. */}}
{{- $labels := dict "namespace" .Release.Namespace "control_plane" $release }}
{{- $groups := list }}
{{- range $group := (include "pilothouse.alerts" . | fromYaml).groups }}
  {{- $rules := list }}
  {{- range $rule := $group.rules }}
    {{- if not (has $rule.alert $values.disabledAlerts) }}
      {{- $_ := mergeOverwrite $rule.labels $labels $values.alertLabels }}
      {{- $_ := set $rule.annotations "runbook_url" (printf "%s#%s" $values.runbookUrl (lower $rule.alert)) }}
      {{- $rules = append $rules $rule }}
    {{- end }}
  {{- end }}
  {{- if not (and (include "pilothouse.hasExternalEtcd" $) (eq $group.name "pilothouse.etcd")) }}
    {{- $groups = append $groups (dict "name" $group.name "rules" $rules) }}
  {{- end }}
{{- end }}
{{- /* A paused control plane has no alerts. */}}
{{- if .Values.paused }}
  {{- $groups = list }}
{{- end }}
{{- /* The dashboard lists the release by this series, even if it has no Pods. */}}
{{- $info := dict "record" "pilothouse_release_info" "expr" "vector(1)" "labels" (dict
      "job" (include "pilothouse.job" .)
      "kubernetes_version" (printf "v%s" (include "pilothouse.kubernetesVersion" .))
      "paused" (.Values.paused | default false | toString)) }}
{{- $groups = append $groups (dict "name" "pilothouse.release" "rules" (list $info)) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $release | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (dict "root" $ "name" "monitoring" "custom" $values) | nindent 4 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
