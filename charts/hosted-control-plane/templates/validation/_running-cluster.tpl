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

{{/* The settings record as JSON, in the format of crates/supervisor/runtime. Argument: context. */}}
{{- define "pilothouse.settingsRecord" }}
  {{- $name := printf "%s-settings-record" (include "pilothouse.release" .) }}
  {{- lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "settings.json" "{}" }}
{{- end }}

{{/* The etcd version of the release, or nothing. Argument: etcd's StatefulSet, or an empty dict. */}}
{{- define "pilothouse.deployedEtcdVersion" }}
  {{- dig "metadata" "annotations" "pilothouse.io/etcd-version" "" . }}
{{- end }}

{{/* The value of --etcd-prefix, as the settings record holds it. Argument: list of arguments. */}}
{{- define "pilothouse.etcdPrefix" }}
  {{- $prefix := include "pilothouse.flagValue" (dict "args" . "flag" "etcd-prefix") | default "registry" }}
  {{- printf "/%s" (trimAll "/" $prefix) }}
{{- end }}

{{/* Each HOST:PORT of the API's existing load balancer, as a JSON list. Argument: context. */}}
{{- define "pilothouse.loadBalancerAddresses" }}
  {{- $name := printf "%s-kube-apiserver" (include "pilothouse.release" .) }}
  {{- $service := lookup "v1" "Service" .Release.Namespace $name }}
  {{- $addresses := list }}
  {{- range dig "status" "loadBalancer" "ingress" list $service }}
    {{- $port := int (first $service.spec.ports).port }}
    {{- range $host := list .ip .hostname | compact }}
      {{- $format := contains ":" $host | ternary "[%s]:%d" "%s:%d" }}
      {{- $addresses = append $addresses (printf $format $host $port) }}
    {{- end }}
  {{- end }}
  {{- toJson $addresses }}
{{- end }}
