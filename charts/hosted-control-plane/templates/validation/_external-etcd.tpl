{{/*
Errors in `etcd.external`, and values that an external etcd would ignore. The values that only size the chart's
etcd are allowed, because the presets set them.
*/}}
{{- $etcd := .Values.etcd }}
{{- $external := $etcd.external | default dict }}
{{- if $external.endpoints }}
  {{- if not $external.secretName }}
    - An external etcd needs a client certificate. Set etcd.external.secretName to a Secret with tls.crt,
      tls.key and ca.crt.
  {{- end }}

  {{- /* Helm gives templates neither values.yaml nor values.schema.json, so this repeats their defaults. */}}
  {{- $defaults := dict
        "defragmentation" (dict "enabled" true "minFreeBytes" "100Mi" "minFreePercent" 50 "settleTime" "30s")
        "updateSettleTime" "8s"
        "lostVolumeTimeout" "5m"
        "terminationGracePeriodSeconds" 120 }}
  {{- $isSetByKey := dict
        "backup.url" .Values.backup.url
        "restore.url" .Values.restore.url
        "import.awaitSnapshot" .Values.import.awaitSnapshot
        "etcd.storage.className" $etcd.storage.className
        "etcd.supervision" ($etcd.supervision | default dict | values | compact)
        "etcd.metricsPort" $etcd.metricsPort
        "etcd.extraArgs" $etcd.extraArgs
        "etcd.pod" $etcd.pod }}
  {{- range $key, $default := $defaults }}
    {{- $_ := set $isSetByKey (printf "etcd.%s" $key) (ne (toJson (get $etcd $key)) (toJson $default)) }}
  {{- end }}
  {{- range $key, $isSet := $isSetByKey }}
    {{- if $isSet }}
      - {{ $key }} needs an etcd that the chart runs, but etcd.external.endpoints is set. Remove the value, and
        use the tools of the external etcd.
    {{- end }}
  {{- end }}

  {{- range $flag := list "etcd-prefix" "etcd-servers-overrides" }}
    {{- if include "pilothouse.flagValue" (dict "args" $.Values.apiServer.extraArgs "flag" $flag) }}
      - --{{ $flag }} would store data outside etcd.external.prefix. Remove it from apiServer.extraArgs.
    {{- end }}
  {{- end }}
  {{- if not .Values.keepStateOnUninstall }}
    - An uninstall would delete the keys but leave their data in the external etcd. Set keepStateOnUninstall to
      true.
  {{- end }}
{{- else if or $external.prefix $external.secretName }}
  - An external etcd needs an address. Set etcd.external.endpoints, or remove the other etcd.external values.
{{- end }}
