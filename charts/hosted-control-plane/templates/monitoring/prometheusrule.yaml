{{- if .Values.prometheusRule.enabled }}
{{- $values := .Values.prometheusRule }}
{{- $release := include "pilothouse.release" . }}
{{- /* Aggregation drops these labels from a result, and Alertmanager routes by them. */}}
{{- $labels := dict "namespace" .Release.Namespace "control_plane" $release }}
{{- $groups := list }}
{{- range (include "pilothouse.alerts" . | fromYaml).groups }}
{{- $rules := list }}
{{- range .rules }}
{{- if not (has .alert $values.disabledAlerts) }}
{{- $_ := mergeOverwrite .labels $labels $values.alertLabels }}
{{- $_ := set .annotations "runbook_url" (printf "%s#%s" $values.runbookUrl (lower .alert)) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- if not (and ($.Values.etcd.external).endpoints (eq .name "pilothouse.etcd")) }}
{{- $groups = append $groups (dict "name" .name "rules" $rules) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $release | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "pilothouse.labels" (list $ "monitoring") | fromYaml) $values.labels | toYaml | nindent 4 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
