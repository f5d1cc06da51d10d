{{/* Errors in the values for metrics and alerts. */}}

{{- /* An alert without metrics would never report a failure. */}}
{{- if and .Values.prometheusRule.enabled (not .Values.podMonitor.enabled) }}
  - The alerts need the metrics that the PodMonitor collects. Set podMonitor.enabled=true, or
    prometheusRule.enabled=false.
{{- end }}

{{- $alerts := list }}
{{- range $group := (include "pilothouse.alerts" . | fromYaml).groups }}
  {{- range $rule := $group.rules }}
    {{- $alerts = append $alerts $rule.alert }}
  {{- end }}
{{- end }}

{{- /* A misspelled name would leave its alert on. */}}
{{- range $alert := .Values.prometheusRule.disabledAlerts }}
  {{- if not (has $alert $alerts) }}
    - There is no alert {{ $alert }}. Set prometheusRule.disabledAlerts to names from this list:
      {{ join ", " $alerts }}.
  {{- end }}
{{- end }}
