{{/* Errors in `etcd.external`, and values that an external etcd would ignore. */}}
{{- $external := .Values.etcd.external | default dict }}

{{- if include "pilothouse.hasExternalEtcd" . }}
  {{- /* The chart's certificate authority cannot issue a certificate that this etcd trusts. */}}
  {{- if not $external.secretName }}
    - An external etcd needs a client certificate. Set etcd.external.secretName to a Secret with tls.crt,
      tls.key and ca.crt.
  {{- end }}

  {{- include "pilothouse.validate.ownEtcdValues" . }}

  {{- /* Other control planes may use the same etcd under other prefixes. */}}
  {{- range $flag := list "etcd-prefix" "etcd-servers-overrides" }}
    {{- if include "pilothouse.flagValue" (dict "args" $.Values.apiServer.extraArgs "flag" $flag) }}
      - --{{ $flag }} would store data outside etcd.external.prefix. Remove it from apiServer.extraArgs.
    {{- end }}
  {{- end }}

  {{- /* A new install could not decrypt that data. */}}
  {{- if not .Values.keepStateOnUninstall }}
    - An uninstall would delete the keys but leave their data in the external etcd. Set keepStateOnUninstall to
      true.
  {{- end }}
{{- else if or $external.prefix $external.secretName }}
  {{- /* Only the endpoints select an external etcd, so the chart would run its own. */}}
  - An external etcd needs an address. Set etcd.external.endpoints, or remove the other etcd.external values.
{{- end }}

{{/* Errors for values that only the chart's own etcd applies. The values that only size that etcd are
     allowed, because the presets set them. Argument: context. */}}
{{- define "pilothouse.validate.ownEtcdValues" }}
  {{- $etcd := .Values.etcd }}

  {{- /* These values are empty by default. */}}
  {{- $isSetByKey := dict
        "backup.url" .Values.backup.url
        "restore.url" .Values.restore.url
        "import.awaitSnapshot" .Values.import.awaitSnapshot
        "etcd.storage.className" $etcd.storage.className
        "etcd.supervision" ($etcd.supervision | default dict | values | compact)
        "etcd.metricsPort" $etcd.metricsPort
        "etcd.extraArgs" $etcd.extraArgs
        "etcd.pod" $etcd.pod }}

  {{- /* Helm gives templates neither values.yaml nor values.schema.json, so this repeats their defaults. */}}
  {{- $defaults := dict
        "defragmentation" (dict "enabled" true "minFreeBytes" "100Mi" "minFreePercent" 50 "settleTime" "30s")
        "updateSettleTime" "8s"
        "lostVolumeTimeout" "0s"
        "terminationGracePeriodSeconds" 120 }}
  {{- range $key, $default := $defaults }}
    {{- $differsFromDefault := ne (toJson (get $etcd $key)) (toJson $default) }}
    {{- $_ := set $isSetByKey (printf "etcd.%s" $key) $differsFromDefault }}
  {{- end }}

  {{- range $key, $isSet := $isSetByKey }}
    {{- if $isSet }}
      - {{ $key }} needs an etcd that the chart runs, but etcd.external.endpoints is set. Remove the value, and
        use the tools of the external etcd.
    {{- end }}
  {{- end }}
{{- end }}
