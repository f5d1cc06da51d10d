{{/* Reads the state of the running cluster for _changes.tpl. Without `lookup`, the results are empty. */}}

{{/* "true" if a Pod is ready, or nothing. Argument: Pod. */}}
{{- define "pilothouse.isReady" }}
  {{- range dig "status" "conditions" list . }}
    {{- if and (eq .type "Ready") (eq .status "True") }}true{{ end }}
  {{- end }}
{{- end }}

{{/* The settings of one ready Pod per component, as JSON. Argument: context. */}}
{{- define "pilothouse.runningSettings" }}
  {{- $release := include "pilothouse.release" . }}
  {{- $settingsByComponent := dict }}
  {{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
    {{- $labels := $pod.metadata.labels | default dict }}
    {{- $component := get $labels "app.kubernetes.io/component" }}
    {{- if and (eq (get $labels "app.kubernetes.io/instance") $release) (include "pilothouse.isReady" $pod) }}
      {{- range $container := $pod.spec.containers }}
        {{- if eq $container.name $component }}
          {{- $settings := dict }}
          {{- range $argument := $container.args }}
            {{- if hasPrefix "--set-json=" $argument }}
              {{- $sectionAndJSON := regexSplit "=" (trimPrefix "--set-json=" $argument) 2 }}
              {{- $section := printf "{%q: %s}" (first $sectionAndJSON) (last $sectionAndJSON) | fromJson }}
              {{- $_ := merge $settings $section }}
            {{- end }}
          {{- end }}
          {{- $_ := set $settingsByComponent $component $settings }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- toJson $settingsByComponent }}
{{- end }}

{{/* The value of --etcd-prefix, as the settings record holds it. Argument: list of arguments. */}}
{{- define "pilothouse.etcdPrefix" }}
  {{- $prefix := include "pilothouse.flagValue" (dict "args" . "flag" "etcd-prefix") | default "registry" }}
  {{- printf "/%s" (trimAll "/" $prefix) }}
{{- end }}
