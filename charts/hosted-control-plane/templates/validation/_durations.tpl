{{/* Errors for durations that are too short. */}}
{{- $api := .Values.apiServer }}
{{- $etcd := .Values.etcd }}

{{- /* Certificates must be reloaded within half their lifetime. client-go reloads every 5 minutes. */}}
{{- $reloadedByClientGo := list
      "apiserver-kubelet-client" "controller-manager-client" "scheduler-client" "cloud-controller-manager-client"
      "konnectivity-client" "node-client" "kube-proxy-client" }}
{{- range $profile, $lifetime := .Values.certificateAuthority.lifetimes }}
  {{- $minimum := has $profile $reloadedByClientGo | ternary "12m" "10s" }}
  {{- $seconds := include "pilothouse.seconds" $lifetime | int64 }}
  {{- $minimumSeconds := include "pilothouse.seconds" $minimum | int64 }}
  {{- if lt $seconds $minimumSeconds }}
    - With a lifetime of {{ $lifetime }}, {{ $profile }} certificates would expire before they are reloaded. Set
      certificateAuthority.lifetimes.{{ $profile }} to at least {{ $minimum }}.
  {{- end }}
{{- end }}

{{- /* etcd's supervisor has the same limits. The schema cannot compare durations. */}}
{{- range $rule := list
      (dict "key" "etcd.defragmentation.settleTime" "value" $etcd.defragmentation.settleTime "minimum" 6)
      (dict "key" "etcd.updateSettleTime" "value" $etcd.updateSettleTime "minimum" 8) }}
  {{- $seconds := include "pilothouse.seconds" $rule.value | int64 }}
  {{- if lt $seconds $rule.minimum }}
    - {{ $rule.key }} is too short. Set it to at least {{ $rule.minimum }}s.
  {{- end }}
{{- end }}

{{- /* After the grace period, the kubelet kills an API server even if it still has requests. */}}
{{- $shutdownTime := include "pilothouse.apiServerShutdownTime" . | int }}
{{- $gracePeriod := $api.terminationGracePeriodSeconds | default $shutdownTime | int }}
{{- if lt $gracePeriod $shutdownTime }}
  - An API server needs up to {{ $shutdownTime }}s to shut down, but its grace period is {{ $gracePeriod }}s. Remove
    apiServer.terminationGracePeriodSeconds, or set it to at least {{ $shutdownTime }}.
{{- end }}
