{{/* Arguments shared by several Pilothouse binaries. tests/chart checks that every flag exists.
     A "component" argument is the dict described in _pod.tpl. */}}

{{/* Logging flags. Argument: context. */}}
{{- define "pilothouse.logArguments" -}}
- --log-format={{ .Values.logging.format }}
- {{ printf "--log-level=%s" .Values.logging.level | quote }}
{{- end }}

{{/* Flags of every component except the certificate-authority. Argument: component. */}}
{{- define "pilothouse.commonArguments" -}}
- run
- --health-address={{ include "pilothouse.listen" (list .root 8686) }}
- --runtime-directory=/run/pilothouse
- --authority-url=https://{{ include "pilothouse.host" (list .root "certificate-authority") }}:8443
- --caller-token-file=/var/run/secrets/pilothouse/caller-token
- --trust-config-map={{ include "pilothouse.name" (list .root "trust") }}
{{ include "pilothouse.logArguments" .root }}
{{- end }}

{{/* Flags of every supervisor. Argument: component. */}}
{{- define "pilothouse.supervisorArguments" -}}
{{ include "pilothouse.commonArguments" . }}
- --pod-address=$(POD_IPS)
- --pod-uid=$(POD_UID)
- --restart-lease={{ include "pilothouse.name" (list .root (printf "restart-%s" .name)) }}
{{- end }}

{{/* Flags of the supervisors of leader-elected components. Argument: component. */}}
{{- define "pilothouse.leaderElectedArguments" -}}
{{ include "pilothouse.supervisorArguments" . }}
- --api-server={{ include "pilothouse.apiServerURL" .root }}
- --api-server-replicas={{ include "pilothouse.host" (list .root "kube-apiserver-addresses") }}:6443
- --api-server-health-port=8686
- {{ printf "--bind-address=%s" .root.Values.listenAddress | quote }}
- --shutdown-timeout={{ include "pilothouse.controllerShutdownTimeout" . }}s
- --leader-shutdown-delay={{ include "pilothouse.controllerLeaderShutdownDelay" . }}s
{{- with include "pilothouse.hibernationArguments" .root }}
{{ . }}
{{- end }}
{{- end }}

{{/* Repeats a flag for each entry. Argument: list flag entries. */}}
{{- define "pilothouse.repeated" -}}
{{- $flag := first . -}}
{{- range last . }}
- {{ printf "%s=%v" $flag . | quote }}
{{- end }}
{{- end }}

{{/* The upstream binary and its arguments, with the user's extraArgs last.
     Argument: list component path chart-arguments. */}}
{{- define "pilothouse.child" -}}
{{- $component := index . 0 -}}
- --
- {{ index . 1 }}
{{- range concat (index . 2) ($component.values.extraArgs | default list) }}
- {{ . | quote }}
{{- end }}
{{- end }}

{{/* A YAML list with the --feature-gates flag, or an empty list. Argument: context. */}}
{{- define "pilothouse.featureGates" -}}
{{- $gates := list -}}
{{- range $name, $on := .Values.featureGates }}
{{- $gates = append $gates (printf "%s=%t" $name $on) }}
{{- end }}
{{- if $gates }}
- --feature-gates={{ join "," $gates }}
{{- else -}}
[]
{{- end }}
{{- end }}
