{{/* Errors for a listener on a port that Pilothouse uses in the same Pod. The flags of all other
     listeners are reserved. */}}
{{- $rules := dict
      "etcd" (dict "flag" "listen-metrics-urls" "used" (list 2379 2380 2381 8686))
      "konnectivity" (dict "flag" "admin-port" "used" (list 8092 8131 8132 8686))
      "cloudControllerManager" (dict "flag" "webhook-secure-port" "used" (list 8686 10258)) }}
{{- range $section, $rule := $rules }}
  {{- $values := get $.Values $section }}
  {{- /* Each value is a port, or a comma-separated list of URLs. */}}
  {{- $listeners := dict
        (printf "--%s in %s.extraArgs" $rule.flag $section)
        (include "pilothouse.flagValue" (dict "args" $values.extraArgs "flag" $rule.flag)) }}
  {{- if eq $section "etcd" }}
    {{- $_ := set $listeners "etcd.metricsPort" (include "pilothouse.etcdMetricsPort" $) }}
    {{- range $values.extraEnv }}
      {{- if eq (toString .name) "ETCD_LISTEN_METRICS_URLS" }}
        {{- $_ := set $listeners (printf "%s in etcd.extraEnv" .name) (toString .value) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range $name, $value := $listeners }}
    {{- range splitList "," $value }}
      {{- $port := splitList ":" . | last | trim | atoi }}
      {{- if has $port $rule.used }}
        - Port {{ $port }} is one of the ports that Pilothouse uses in that Pod: {{ join ", " $rule.used }}. Set
          {{ $name }} to another port.
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
