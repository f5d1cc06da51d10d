{{/* Rejects changes that need an entry in `acceptedChanges` (docs/design/settings.md#consent). The
     check of Services and routes reads the live objects, because a host name in the values does not show
     where it leads. */}}

{{/* The error for the end of a backup. Argument: dict with root and record. */}}
{{- define "pilothouse.validate.backupEnd" }}
  {{- $values := .root.Values }}
  {{- $entry := printf "end-backup/%v" .record.backupID }}
  {{- if and .record.backupID (not $values.backup.url) (not (has $entry ($values.acceptedChanges | default list))) }}
    - The values end the backup of this cluster, because backup.url is empty. Revert the section backup. To
      run without a backup, add {{ $entry }} to acceptedChanges.
  {{- end }}
{{- end }}

{{/* Errors for values that protect less than before. Argument: dict with root and record. */}}
{{- define "pilothouse.validate.protections" }}
  {{- $root := .root }}
  {{- range $key, $new := include "pilothouse.protections" $root | fromJson }}
    {{- $recorded := dig "protections" $key dict $.record }}
    {{- $since := $recorded.since | int64 }}
    {{- $loss := include "pilothouse.lostProtection" (dict "key" $key "old" $recorded.value "new" $new) }}
    {{- /* The certificate authority has the same rule for a revert, and calculates the same entry. */}}
    {{- $isRevert := and (eq (toJson $recorded.previous) (toJson $new)) (lt (sub (now | unixEpoch) $since) 86400) }}
    {{- $entry := printf "drop-protection/%s-%s" $key (list $since $new | toRawJson | sha256sum | trunc 8) }}
    {{- if and $loss (not $isRevert) (not (has $entry ($root.Values.acceptedChanges | default list))) }}
      - The values remove a protection of the existing cluster: {{ $key }} {{ $loss }}.
        {{ eq $key "keepStateOnUninstall" | ternary "Set keepStateOnUninstall to true" (print "Revert " $key) }}.
        To accept the loss instead, add {{ $entry }} to acceptedChanges.
    {{- end }}
  {{- end }}
{{- end }}

{{/* How a value protects less than before, or nothing. Argument: dict with key, old and new. */}}
{{- define "pilothouse.lostProtection" }}
  {{- if kindIs "bool" .new }}
    {{- if and .old (not .new) }}
      {{- eq .key "keepStateOnUninstall" | ternary "was true, and false lets an uninstall delete all data and keys" "is no longer set" }}
    {{- end }}
  {{- else if gt (int64 .old) (int64 .new) }}
    {{- $texts := list }}
    {{- range list (int64 .old) (int64 .new) }}
      {{- $texts = append $texts (mod . 86400 | empty | ternary (printf "%dd" (div . 86400)) (duration .)) }}
    {{- end -}}
    falls from {{ join " to " $texts }}
  {{- end }}
{{- end }}

{{/* The error for a removed Service, port or route that nodes may use. Argument: dict with root and record. */}}
{{- define "pilothouse.validate.accessRemoval" }}
  {{- $root := .root }}
  {{- with $addresses := (.record.nodes).addresses }}
    {{- $namespace := $root.Release.Namespace }}
    {{- $release := include "pilothouse.release" $root }}
    {{- $anchor := lookup "v1" "ConfigMap" $namespace (printf "%s-anchor" $release) }}
    {{- $apiVersions := dict "Service" "v1" "Ingress" "networking.k8s.io/v1" }}
    {{- if dig "metadata" "annotations" "pilothouse.io/has-tls-routes" "" $anchor }}
      {{- $_ := set $apiVersions "TLSRoute" "gateway.networking.k8s.io/v1" }}
    {{- end }}

    {{- $rendered := dict }}
    {{- range $file := list "apiserver/services.yaml" "konnectivity/services.yaml" "routes.yaml" }}
      {{- range include (printf "%s/%s" $root.Template.BasePath $file) $root | splitList "\n---" }}
        {{- $object := fromYaml . }}
        {{- $_ := set $rendered (printf "%v %v" $object.kind ($object.metadata).name) $object }}
      {{- end }}
    {{- end }}

    {{- $losses := list }}
    {{- $hasRoutes := include "pilothouse.isRouted" $root }}
    {{- range $backend := list "kube-apiserver" "konnectivity" "kube-apiserver-proxy" }}
      {{- range $kind, $apiVersion := $apiVersions }}
        {{- $name := printf "%s-%s" $release $backend }}
        {{- $live := lookup $apiVersion $kind $namespace $name }}
        {{- /* Helm does not remove an object that the operator has created under this name. */}}
        {{- if dig "metadata" "labels" "helm.sh/chart" "" $live }}
          {{- $object := printf "%s %s" $kind $name }}
          {{- $change := dict "live" $live "new" (get $rendered $object | default dict) }}
          {{- if eq $backend "kube-apiserver" }}
            {{- $_ := set $change "usedAddresses" $addresses }}
          {{- end }}
          {{- $compare := eq $kind "Service" | ternary "pilothouse.lostPorts" "pilothouse.lostHosts" }}
          {{- with include $compare $change | fromJsonArray }}
            {{- $losses = append $losses (printf "%s (%s)" $object (join ", " .)) }}
            {{- $hasRoutes = or $hasRoutes (ne $kind "Service") }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- end }}

    {{- /* The remedy names whole sections. A load balancer without its annotations can become public, or
           get another address. */}}
    {{- $keys := list
          "apiServer.service" "apiServer.externalAddresses" "apiServer.endpointAddresses"
          "konnectivity.enabled" "konnectivity.service" "konnectivity.externalAddress" }}
    {{- if $hasRoutes }}
      {{- $keys = concat $keys (list "apiServer.ingress" "apiServer.tlsRoute" "addons.apiServerProxy") }}
    {{- end }}

    {{- /* The entry is valid for these losses in this revision of this release, and never again. */}}
    {{- $id := list ($anchor.metadata).uid $root.Release.Revision $losses | toJson | sha256sum | trunc 8 }}
    {{- $entry := printf "remove-access/%s" $id }}
    {{- if and $losses (not (has $entry ($root.Values.acceptedChanges | default list))) }}
      - Nodes may reach the control plane through what these values remove: {{ join ", " $losses }}. Revert
        {{ join ", " $keys }}. If the nodes no longer need it, add {{ $entry }} to acceptedChanges.
    {{- end }}
  {{- end }}
{{- end }}

{{/* What a Service stops offering to nodes, as a JSON list. Argument: dict with live and new, which is
     empty if the Service is deleted. */}}
{{- define "pilothouse.lostPorts" }}
  {{- $live := .live.spec }}
  {{- $newType := dig "spec" "type" "ClusterIP" .new }}
  {{- $newPorts := dict }}
  {{- range (.new.spec).ports }}
    {{- $_ := set $newPorts .name . }}
  {{- end }}

  {{- $lost := list }}
  {{- if and (eq $live.type "LoadBalancer") (ne $newType "LoadBalancer") }}
    {{- $lost = append $lost "load balancer" }}
  {{- end }}
  {{- range $port := $live.ports }}
    {{- if has $port.name (list "https" "agent") }}
      {{- $new := get $newPorts $port.name | default dict }}
      {{- if and (ne $live.type "NodePort") (ne (int $new.port) (int $port.port)) }}
        {{- $lost = append $lost (printf "port %d" (int $port.port)) }}
      {{- end }}
      {{- /* Kubernetes keeps the node port of a port that names none. */}}
      {{- $keepsNodePort := and $new (ne $newType "ClusterIP") (has (int $new.nodePort) (list 0 (int $port.nodePort))) }}
      {{- if and $port.nodePort (not $keepsNodePort) }}
        {{- $lost = append $lost (printf "node port %d" (int $port.nodePort)) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- toJson $lost }}
{{- end }}

{{/* What an Ingress or a TLSRoute stops offering to nodes, as a JSON list. Argument: dict with live, new
     and optionally usedAddresses. Without those, nodes use every host of the route. */}}
{{- define "pilothouse.lostHosts" }}
  {{- $live := include "pilothouse.hostsAndRouters" .live | fromJson }}
  {{- $new := include "pilothouse.hostsAndRouters" .new | fromJson }}
  {{- $usedHosts := list }}
  {{- range .usedAddresses | default $live.hosts }}
    {{- $usedHosts = append $usedHosts (include "pilothouse.hostOf" .) }}
  {{- end }}

  {{- $lost := list }}
  {{- range $host := $live.hosts }}
    {{- range $router := $live.routers }}
      {{- if and (has $host $usedHosts) (not (and (has $host $new.hosts) (has $router $new.routers))) }}
        {{- $lost = append $lost (printf "%s at %s" $host $router) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- toJson $lost }}
{{- end }}

{{/* The lists `hosts` and `routers` of a route, as JSON. Argument: Ingress, TLSRoute or empty dict. */}}
{{- define "pilothouse.hostsAndRouters" }}
  {{- $hosts := (.spec).hostnames | default list }}
  {{- $routers := list }}
  {{- range (.spec).parentRefs }}
    {{- $listener := list (.namespace | default $.metadata.namespace) .name .sectionName .port | compact }}
    {{- $routers = append $routers (printf "Gateway %s" (join "/" $listener)) }}
  {{- end }}
  {{- if eq (toString .kind) "Ingress" }}
    {{- range .spec.rules }}
      {{- $hosts = append $hosts .host }}
    {{- end }}
    {{- /* Kubernetes writes the default class into a new Ingress. No field manager owns it then. */}}
    {{- $managed := .metadata.managedFields }}
    {{- $isChosen := and .spec.ingressClassName (or (not $managed) (contains "f:ingressClassName" (toJson $managed))) }}
    {{- $routers = list (empty $isChosen | ternary "the default class" (printf "class %v" .spec.ingressClassName)) }}
  {{- end }}
  {{- dict "hosts" $hosts "routers" $routers | toJson }}
{{- end }}
