{{/* Errors of etcd.external, as a YAML list. Argument: context. */}}
{{- define "pilothouse.externalEtcdErrors" -}}
{{- $errors := list -}}
{{- $etcd := .Values.etcd -}}
{{- if ($etcd.external).endpoints -}}
{{- range $index, $url := ($etcd.external).endpoints -}}
{{- $label := "[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?" -}}
{{- $pattern := printf `^https://(%s(\.%s)*|\[[0-9A-Fa-f:.]+\]):[0-9]{1,5}$` $label $label -}}
{{- if or (not (regexMatch $pattern $url)) (include "pilothouse.externalAddressError" (trimPrefix "https://" $url)) -}}
{{- $errors = append $errors (printf "etcd.external.endpoints[%d] is not the URL of a member. Use https://HOST:PORT." $index) -}}
{{- end -}}
{{- end -}}
{{- if not ($etcd.external).secretName -}}
{{- $errors = append $errors "An external etcd needs a client certificate. Set etcd.external.secretName to a Secret with tls.crt, tls.key and ca.crt." -}}
{{- end -}}
{{- /* Templates cannot read the defaults of values.yaml, so this repeats them. */ -}}
{{- range $key, $isSet := dict
      "backup.url" .Values.backup.url
      "restore.url" .Values.restore.url
      "import.awaitSnapshot" .Values.import.awaitSnapshot
      "etcd.replicas" (ne (int $etcd.replicas) 3)
      "etcd.paused" $etcd.paused
      "etcd.quota" (ne $etcd.quota "2Gi")
      "etcd.storage" (or (ne $etcd.storage.size "10Gi") $etcd.storage.className $etcd.storage.emptyDir)
      "etcd.defragmentation" (ne (toJson $etcd.defragmentation) `{"enabled":true,"minFreeBytes":"100Mi","minFreePercent":50,"settleTime":"30s"}`)
      "etcd.updateSettleTime" (ne $etcd.updateSettleTime "15s")
      "etcd.lostVolumeTimeout" (ne $etcd.lostVolumeTimeout "5m")
      "etcd.terminationGracePeriodSeconds" (ne (int $etcd.terminationGracePeriodSeconds) 120)
      "etcd.supervision" ($etcd.supervision | default dict | values | compact)
      "etcd.metricsPort" $etcd.metricsPort
      "etcd.extraArgs" $etcd.extraArgs
      "etcd.extraEnv" $etcd.extraEnv
      "etcd.pod" $etcd.pod -}}
{{- if $isSet -}}
{{- $errors = append $errors (printf "%s needs an etcd that the chart runs, but etcd.external.endpoints is set. Remove the value, and use the tools of the external etcd." $key) -}}
{{- end -}}
{{- end -}}
{{- range list "etcd-prefix" "etcd-servers-overrides" -}}
{{- if include "pilothouse.flagValue" (list $.Values.apiServer.extraArgs .) -}}
{{- $errors = append $errors (printf "--%s would store data outside etcd.external.prefix. Remove it from apiServer.extraArgs." .) -}}
{{- end -}}
{{- end -}}
{{- if not .Values.keepStateOnUninstall -}}
{{- $errors = append $errors "An uninstall would delete the keys but leave their data in the external etcd. Set keepStateOnUninstall to true." -}}
{{- end -}}
{{- else if or ($etcd.external).prefix ($etcd.external).secretName -}}
{{- $errors = append $errors "An external etcd needs an address. Set etcd.external.endpoints, or remove the other etcd.external values." -}}
{{- end -}}
{{ toYaml $errors }}
{{- end }}
