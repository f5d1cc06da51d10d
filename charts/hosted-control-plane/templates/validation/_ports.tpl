{{/* Errors for a listener on a port that Pilothouse uses in the same Pod. The flags of all other
     listeners are reserved. */}}
{{- $rules := dict
      "etcd" (dict "flag" "listen-metrics-urls" "used" (list 2379 2380 2381 8686))
      "konnectivity" (dict "flag" "admin-port" "used" (list 8092 8131 8132 8686))
      "cloudControllerManager" (dict "flag" "webhook-secure-port" "used" (list 8686 10258)) }}

{{- /* A value and a variable can also set etcd's flag. */}}
{{- $etcdListeners := dict "etcd.metricsPort" (include "pilothouse.etcdMetricsPort" .) }}
{{- range $variable := .Values.etcd.extraEnv }}
  {{- if eq (toString $variable.name) "ETCD_LISTEN_METRICS_URLS" }}
    {{- $_ := set $etcdListeners (printf "%s in etcd.extraEnv" $variable.name) (toString $variable.value) }}
  {{- end }}
{{- end }}

{{- range $section, $rule := $rules }}
  {{- $listeners := eq $section "etcd" | ternary $etcdListeners dict }}
  {{- $args := (get $.Values $section).extraArgs }}
  {{- $flagValue := include "pilothouse.flagValue" (dict "args" $args "flag" $rule.flag) }}
  {{- $_ := set $listeners (printf "--%s in %s.extraArgs" $rule.flag $section) $flagValue }}

  {{- range $name, $value := $listeners }}
    {{- include "pilothouse.validate.listener" (dict "name" $name "value" $value "used" $rule.used) }}
  {{- end }}
{{- end }}

{{/* Errors for one setting. Argument: dict with name, value (a port, or a comma-separated list of URLs)
     and used (a list of ports). */}}
{{- define "pilothouse.validate.listener" }}
  {{- range $address := splitList "," .value }}
    {{- $port := splitList ":" $address | last | trim | atoi }}
    {{- if has $port $.used }}
      - Port {{ $port }} is one of the ports that Pilothouse uses in that Pod: {{ join ", " $.used }}. Set
        {{ $.name }} to another port.
    {{- end }}
  {{- end }}
{{- end }}
