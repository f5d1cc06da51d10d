{{/* Errors in the values for metrics and alerts. */}}
{{- if and .Values.prometheusRule.enabled (not .Values.podMonitor.enabled) }}
  - The alerts need the metrics that the PodMonitor collects. Set podMonitor.enabled=true, or
    prometheusRule.enabled=false.
{{- end }}

{{- $alerts := list }}
{{- range (include "pilothouse.alerts" . | fromYaml).groups }}
  {{- range .rules }}
    {{- $alerts = append $alerts .alert }}
  {{- end }}
{{- end }}
{{- range $alert := .Values.prometheusRule.disabledAlerts }}
  {{- if not (has $alert $alerts) }}
    - There is no alert {{ $alert }}. Set prometheusRule.disabledAlerts to names from this list:
      {{ join ", " $alerts }}.
  {{- end }}
{{- end }}
