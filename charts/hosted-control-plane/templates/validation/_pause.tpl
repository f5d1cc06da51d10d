{{/* Errors for changes that need running etcd members, together with a pause or a resume. */}}
{{- $name := printf "%s-etcd" (include "pilothouse.release" .) }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $pausedReplicas := dig "metadata" "annotations" "pilothouse.io/paused-replicas" "" $statefulSet }}
{{- $pauses := .Values.paused }}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-record" $name) }}
{{- if and $statefulSet $record (or $pauses $pausedReplicas) }}
  {{- $anchor := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-anchor" (include "pilothouse.release" .)) }}
  {{- $keepsState := dig "metadata" "annotations" "pilothouse.io/keeps-state" "" $anchor | eq "true" }}
  {{- if and $pauses .Values.keepStateOnUninstall (or (not $keepsState) $record.metadata.ownerReferences) }}
    - keepStateOnUninstall protects the volumes and keys only once the Pods have run with it. Set paused to
      false. Pause after `pilothouse wait` has succeeded.
  {{- end }}

  {{- /* A resume may raise both values, which repairs a change that Helm did not check. */}}
  {{- $members := $pausedReplicas | default $statefulSet.spec.replicas | int }}
  {{- $replicas := int .Values.etcd.replicas }}
  {{- if and $members (ne $replicas $members) (or $pauses (lt $replicas $members)) }}
    {{- include "pilothouse.changeError" (dict
          "key" "etcd.replicas" "from" $members "to" $replicas
          "reason" "a paused etcd cannot change its members") }}
  {{- end }}

  {{- $version := dig "metadata" "annotations" "pilothouse.io/etcd-version" "" $statefulSet }}
  {{- if $version }}
    {{- $wanted := include "pilothouse.etcdVersion" . }}
    {{- $step := sub (semver $wanted).Minor (semver $version).Minor }}
    {{- if and $step (or $pauses (lt $step 0)) }}
      - etcd.version cannot change from {{ $version }} to {{ $wanted }}, because a paused etcd cannot convert its
        data. Set etcd.version to {{ $version }}.
      {{- if or (.Values.etcd.image).tag (.Values.etcd.image).digest }}
        - etcd.image must keep that version too. Revert etcd.image.
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
