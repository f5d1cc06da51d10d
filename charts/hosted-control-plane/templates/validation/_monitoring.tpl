{{/* Errors in the values for metrics and alerts. Argument: context. */}}
{{- define "pilothouse.validate.monitoring" }}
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

  {{- $port := int .Values.etcd.metricsPort }}
  {{- if has $port (list 2379 2380 2381 8686) }}
    - Port {{ $port }} is already used in etcd's Pod (2379 client, 2380 peer, 2381 HTTP, 8686 health). Set
      etcd.metricsPort to another port, such as 2382.
  {{- end }}
{{- end }}
