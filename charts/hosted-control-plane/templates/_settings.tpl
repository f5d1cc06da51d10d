{{/* Checks that the components would apply `extraArgs` and `extraEnv` as given. */}}

{{/* Returns "true" if the Kubernetes version is newer than the tested ones. Argument: context. */}}
{{- define "pilothouse.untestedKubernetes" -}}
{{- if semverCompare ">=1.38.0 <2.0.0" (include "pilothouse.kubernetesVersion" .) -}}true{{- end -}}
{{- end }}

{{/* The name of a flag, as the upstream binaries read it. Argument: `--flag` or `--flag=value`. */}}
{{- define "pilothouse.flagName" -}}
{{ regexFind "^[^=]*" . | trimPrefix "--" | replace "_" "-" }}
{{- end }}

{{/* The value of a flag's last occurrence, or nothing. Argument: list extraArgs name. */}}
{{- define "pilothouse.flagValue" -}}
{{- $value := "" -}}
{{- range first . -}}
{{- if eq (include "pilothouse.flagName" .) (last $) -}}
{{- $value = regexReplaceAll "^[^=]*=?" . "" -}}
{{- end -}}
{{- end -}}
{{ $value }}
{{- end }}

{{/* Why a flag is reserved and what to set instead, or nothing. A reserved name that ends in `*` is
     a prefix. Argument: list reserved-flags name. */}}
{{- define "pilothouse.reservation" -}}
{{- range $reserved, $text := first . -}}
{{- if or (eq $reserved (last $)) (and (hasSuffix "*" $reserved) (hasPrefix (trimSuffix "*" $reserved) (last $))) -}}
{{ $text }}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Errors in all components' `extraArgs` and `extraEnv`, as a YAML list. `cargo xtask chart generate`
     writes reserved-flags.json from the supervisors' own tables. Argument: context. */}}
{{- define "pilothouse.extraSettingErrors" -}}
{{- $errors := list -}}
{{- $reservedFlags := .Files.Get "reserved-flags.json" | fromJson -}}
{{- range $key, $values := .Values -}}
{{- if and (kindIs "map" $values) (ne $key "global") -}}
{{- $reserved := get $reservedFlags $key | default dict -}}
{{- $given := list -}}
{{- range $values.extraArgs -}}
{{- $flag := include "pilothouse.flagName" . -}}
{{- $given = append $given $flag -}}
{{- with include "pilothouse.reservation" (list $reserved $flag) -}}
{{- $errors = append $errors (printf "%s.extraArgs: --%s is not allowed: %s." $key $flag .) -}}
{{- end -}}
{{- end -}}
{{- range $variable := $values.extraEnv -}}
{{- $name := toString $variable.name -}}
{{- $flag := trimPrefix "ETCD_" $name | lower | replace "_" "-" -}}
{{- $problem := "" -}}
{{- if has $name (list "POD_IP" "POD_IPS" "POD_UID") -}}
{{- $problem = "the chart sets it. Use another name" -}}
{{- else if and (eq $key "etcd") (hasPrefix "ETCD_" $name) (ne $name "ETCD_VERSION") -}}
{{- $problem = include "pilothouse.reservation" (list $reserved $flag) -}}
{{- if has $flag $given -}}
{{- $problem = printf "etcd.extraArgs has --%s, and etcd rejects both together. Remove one of them" $flag -}}
{{- else if and $values.metricsPort (eq $flag "listen-metrics-urls") -}}
{{- $problem = "etcd.metricsPort sets that flag. Remove one of them" -}}
{{- end -}}
{{- else if hasPrefix "PILOTHOUSE_" $name -}}
{{- $problem = "Pilothouse reads no settings from the environment. Set the chart's value instead, such as logging.level or etcd.supervision.maxCrashes" -}}
{{- end -}}
{{- with $problem -}}
{{- $errors = append $errors (printf "%s.extraEnv: %s is not allowed: %s." $key $name .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- /* An extra argument would silently override the value: section, flag, value, whether it is set. */ -}}
{{- range list
      (list "apiServer" "audit-policy-file" "apiServer.audit.enabled" .Values.apiServer.audit.enabled)
      (list "apiServer" "egress-selector-config-file" "konnectivity.enabled" (.Values.konnectivity).enabled)
      (list "etcd" "listen-metrics-urls" "etcd.metricsPort" .Values.etcd.metricsPort) -}}
{{- if and (last .) (include "pilothouse.flagValue" (list (get $.Values (first .)).extraArgs (index . 1))) -}}
{{- $errors = append $errors (printf "%s.extraArgs: --%s would override %s. Remove one of them." (first .) (index . 1) (index . 2)) -}}
{{- end -}}
{{- end -}}
{{ toYaml $errors }}
{{- end }}
