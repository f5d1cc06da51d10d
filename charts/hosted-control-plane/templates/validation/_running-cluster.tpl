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

  {{- /* An unready Pod may have settings that never worked. */}}
  {{- $readyPods := list }}
  {{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
    {{- $labels := $pod.metadata.labels | default dict }}
    {{- $isOfRelease := eq (get $labels "app.kubernetes.io/instance") $release }}
    {{- if and $isOfRelease (include "pilothouse.isReady" $pod) }}
      {{- $readyPods = append $readyPods $pod }}
    {{- end }}
  {{- end }}

  {{- /* The main container has the name of its component. */}}
  {{- $settingsByComponent := dict }}
  {{- range $pod := $readyPods }}
    {{- $component := get $pod.metadata.labels "app.kubernetes.io/component" }}
    {{- range $container := $pod.spec.containers }}
      {{- if eq $container.name $component }}
        {{- $settings := include "pilothouse.containerSettings" $container | fromJson }}
        {{- $_ := set $settingsByComponent $component $settings }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- toJson $settingsByComponent }}
{{- end }}

{{/* The settings in a container's arguments --set-json=SECTION=JSON, as JSON. Argument: container. */}}
{{- define "pilothouse.containerSettings" }}
  {{- $settings := dict }}
  {{- range $argument := .args }}
    {{- if hasPrefix "--set-json=" $argument }}
      {{- $sectionAndJSON := regexSplit "=" (trimPrefix "--set-json=" $argument) 2 }}
      {{- $section := printf "{%q: %s}" (first $sectionAndJSON) (last $sectionAndJSON) | fromJson }}
      {{- $_ := merge $settings $section }}
    {{- end }}
  {{- end }}

  {{- toJson $settings }}
{{- end }}

{{/* The value of --etcd-prefix, as the settings record holds it. Argument: list of arguments. */}}
{{- define "pilothouse.etcdPrefix" }}
  {{- $prefix := include "pilothouse.flagValue" (dict "args" . "flag" "etcd-prefix") | default "registry" }}
  {{- printf "/%s" (trimAll "/" $prefix) }}
{{- end }}
