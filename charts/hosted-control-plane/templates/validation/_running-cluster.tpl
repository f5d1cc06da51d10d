{{/* Reads the state of the running cluster for _changes.tpl. Without `lookup`, the results are empty. */}}

{{/* "true" if a Pod is ready, or nothing. Argument: Pod. */}}
{{- define "pilothouse.isReady" }}
  {{- range dig "status" "conditions" list . }}
    {{- if and (eq .type "Ready") (eq .status "True") }}true{{ end }}
  {{- end }}
{{- end }}

{{/* The settings of one ready Pod per component, as JSON. `args` holds all arguments. Argument: context. */}}
{{- define "pilothouse.runningSettings" }}
  {{- $release := include "pilothouse.release" . }}
  {{- $settingsByComponent := dict }}
  {{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
    {{- $labels := $pod.metadata.labels | default dict }}
    {{- $component := get $labels "app.kubernetes.io/component" }}
    {{- if and (eq (get $labels "app.kubernetes.io/instance") $release) (include "pilothouse.isReady" $pod) }}
      {{- range $container := $pod.spec.containers }}
        {{- if eq $container.name $component }}
          {{- $settings := dict "args" $container.args }}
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

{{/* The settings record as JSON, in the format of crates/supervisor/runtime. A release of an earlier
     version has none, so its ready Pods take its place. Argument: dict with root and running. */}}
{{- define "pilothouse.settingsRecord" }}
  {{- $name := printf "%s-settings-record" (include "pilothouse.release" .root) }}
  {{- $stored := lookup "v1" "ConfigMap" .root.Release.Namespace $name | dig "data" "settings.json" "" }}
  {{- $record := $stored | default "{}" | fromJson }}
  {{- if not $stored }}
    {{- with get .running "kube-apiserver" }}
      {{- $encryption := .apiServer.encryption }}
      {{- $kms := dict
            "name" $encryption.kms.name
            "resources" (without ($encryption.resources | default list) "secrets")
            "encrypts" (eq $encryption.kms.mode "Encrypt") }}
      {{- $_ := set $record "apiServer" (dict
            "serviceSubnets" .network.serviceSubnets
            "etcdPrefix" (include "pilothouse.etcdPrefix" .args)
            "tokenIssuer" (first .apiServer.serviceAccountIssuers)
            "kms" $kms) }}
    {{- end }}
    {{- with get .running "cluster-bootstrap" }}
      {{- $joinAddress := (.nodes).joinAddress | default .advertise.join.address }}
      {{- $loadBalancer := include "pilothouse.loadBalancerAddresses" $.root | fromJsonArray }}
      {{- $_ := set $record "nodes" (dict
            "dnsDomain" .network.dnsDomain
            "podSubnets" .network.podSubnets
            "addresses" (list $joinAddress | compact | default $loadBalancer)) }}
    {{- end }}
    {{- with get .running "cloud-controller-manager" }}
      {{- $flag := include "pilothouse.flagValue" (dict "args" .args "flag" "cluster-name") }}
      {{- $_ := set $record "cloudClusterName" ($flag | default .clusterName) }}
    {{- end }}
  {{- end }}
  {{- toJson $record }}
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
