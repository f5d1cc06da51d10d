{{/* Errors for durations that are too short. Argument: context. */}}
{{- define "pilothouse.validate.durations" }}
  {{- $api := .Values.apiServer }}
  {{- $etcd := .Values.etcd }}

  {{- /* Certificates must be reloaded within half their lifetime. client-go reloads every 5 minutes. */}}
  {{- $reloadedByClientGo := list
        "apiserver-kubelet-client" "controller-manager-client" "scheduler-client" "cloud-controller-manager-client"
        "konnectivity-client" "node-client" "kube-proxy-client" }}
  {{- range $profile, $lifetime := .Values.certificateAuthority.lifetimes }}
    {{- $minimum := has $profile $reloadedByClientGo | ternary "12m" "10s" }}
    {{- if lt (include "pilothouse.seconds" $lifetime | int64) (include "pilothouse.seconds" $minimum | int64) }}
      - With a lifetime of {{ $lifetime }}, {{ $profile }} certificates would expire before they are reloaded. Set
        certificateAuthority.lifetimes.{{ $profile }} to at least {{ $minimum }}.
    {{- end }}
  {{- end }}

  {{- range list
        (dict "key" "etcd.defragmentation.settleTime" "value" $etcd.defragmentation.settleTime "minimum" 6)
        (dict "key" "etcd.updateSettleTime" "value" $etcd.updateSettleTime "minimum" 8)
        (dict "key" "apiServer.encryption.kms.timeout" "value" $api.encryption.kms.timeout "minimum" 1)
        (dict "key" "test.timeout" "value" .Values.test.timeout "minimum" 1)
        (dict "key" "test.stepTimeout" "value" .Values.test.stepTimeout "minimum" 1) }}
    {{- if lt (include "pilothouse.seconds" .value | int64) .minimum }}
      - {{ .key }} is too short. Set it to at least {{ .minimum }}s.
    {{- end }}
  {{- end }}

  {{- with (.Values.hibernation).after }}
    {{- if eq (include "pilothouse.seconds" .) "0" }}
      - hibernation.after must be at least 1s. Leave it empty to turn hibernation off.
    {{- end }}
  {{- end }}

  {{- $shutdownTime := include "pilothouse.apiServerShutdownTime" . | int }}
  {{- $gracePeriod := $api.terminationGracePeriodSeconds | default $shutdownTime | int }}
  {{- if lt $gracePeriod $shutdownTime }}
    - An API server needs up to {{ $shutdownTime }}s to shut down, but its grace period is {{ $gracePeriod }}s. Remove
      apiServer.terminationGracePeriodSeconds, or set it to at least {{ $shutdownTime }}.
  {{- end }}
  {{- /* "pilothouse.settings.etcd" explains the 35 s. */}}
  {{- if lt (int $etcd.terminationGracePeriodSeconds) 45 }}
    - etcd's grace period of {{ int $etcd.terminationGracePeriodSeconds }}s is too short: a member needs 35s to stop
      and at least 10s to wait for other members. Set etcd.terminationGracePeriodSeconds to at least 45 (120 is
      recommended).
  {{- end }}
{{- end }}
