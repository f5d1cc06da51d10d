{{/* Errors for `extraArgs` and `extraEnv` that a component would not apply as given. `cargo xtask
     chart generate` writes reserved-flags.json from the supervisors' own tables. */}}
{{- $reservedFlags := .Files.Get "reserved-flags.json" | fromJson }}
{{- $metricsPort := include "pilothouse.etcdMetricsPort" . | int }}
{{- range $section, $values := .Values }}
  {{- if and (kindIs "map" $values) (ne $section "global") }}
    {{- $reserved := get $reservedFlags $section | default dict }}
    {{- $givenFlags := list }}
    {{- range $values.extraArgs }}
      {{- $flag := include "pilothouse.flagName" . }}
      {{- $givenFlags = append $givenFlags $flag }}
      {{- with $reason := include "pilothouse.reservation" (dict "reserved" $reserved "flag" $flag) }}
        - {{ $section }}.extraArgs: --{{ $flag }} is not allowed: {{ $reason }}.
      {{- end }}
    {{- end }}

    {{- range $variable := $values.extraEnv }}
      {{- $name := toString $variable.name }}
      {{- if has $name (list "POD_IP" "POD_IPS" "POD_UID") }}
        - {{ $section }}.extraEnv: {{ $name }} is not allowed: the chart sets it. Use another name.
      {{- else if hasPrefix "PILOTHOUSE_" $name }}
        - {{ $section }}.extraEnv: {{ $name }} is not allowed: Pilothouse reads no settings from the environment.
          Set the chart's value instead, such as logging.level or etcd.supervision.maxCrashes.
      {{- else if and (eq $section "etcd") (hasPrefix "ETCD_" $name) (ne $name "ETCD_VERSION") }}
        {{- /* etcd reads such a variable like the flag of the same name. */}}
        {{- $flag := trimPrefix "ETCD_" $name | lower | replace "_" "-" }}
        {{- $reason := include "pilothouse.reservation" (dict "reserved" $reserved "flag" $flag) }}
        {{- if has $flag $givenFlags }}
          - etcd.extraEnv: {{ $name }} is not allowed: etcd.extraArgs has --{{ $flag }}, and etcd rejects both
            together. Remove one of them.
        {{- else if and $metricsPort (eq $flag "listen-metrics-urls") }}
          - etcd.extraEnv: {{ $name }} is not allowed: etcd.metricsPort sets that flag. Remove the variable, or set
            etcd.metricsPort to 0.
        {{- else if $reason }}
          - etcd.extraEnv: {{ $name }} is not allowed: {{ $reason }}.
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* These flags would silently override a value. */}}
{{- $api := .Values.apiServer }}
{{- $etcd := .Values.etcd }}
{{- $auditPolicy := include "pilothouse.flagValue" (dict "args" $api.extraArgs "flag" "audit-policy-file") }}
{{- if and $auditPolicy $api.audit.enabled }}
  - apiServer.extraArgs: --audit-policy-file would override apiServer.audit.enabled. Remove one of them.
{{- end }}
{{- $egress := include "pilothouse.flagValue" (dict "args" $api.extraArgs "flag" "egress-selector-config-file") }}
{{- if and $egress .Values.konnectivity.enabled }}
  - apiServer.extraArgs: --egress-selector-config-file would override konnectivity.enabled. Remove one of them.
{{- end }}
{{- $metricsURLs := include "pilothouse.flagValue" (dict "args" $etcd.extraArgs "flag" "listen-metrics-urls") }}
{{- if and $metricsURLs $metricsPort }}
  - etcd.extraArgs: --listen-metrics-urls would override etcd.metricsPort. Remove the flag, or set
    etcd.metricsPort to 0.
{{- end }}

{{- /* Repeated flags add up. Only the supervisor can read the file of --authorization-config. */}}
{{- $modes := list }}
{{- range $api.extraArgs }}
  {{- $value := include "pilothouse.flagValue" (dict "args" (list .) "flag" "authorization-mode") }}
  {{- $modes = concat $modes (splitList "," $value) | compact }}
{{- end }}
{{- if and $modes (not (or (has "Node" $modes) (has "AlwaysAllow" $modes))) }}
  - --authorization-mode has no Node authorizer, which would lock all kubelets out. Revert --authorization-mode
    in apiServer.extraArgs, or add the Node authorizer.
{{- end }}

{{/* Why a flag is reserved and what to set instead, or nothing. A reserved name that ends in `*` is
     a prefix. Argument: dict with flag and reserved (a section of reserved-flags.json). */}}
{{- define "pilothouse.reservation" }}
  {{- range $name, $reason := .reserved }}
    {{- $matchesPrefix := and (hasSuffix "*" $name) (hasPrefix (trimSuffix "*" $name) $.flag) }}
    {{- if or (eq $name $.flag) $matchesPrefix }}
      {{- $reason }}
    {{- end }}
  {{- end }}
{{- end }}
