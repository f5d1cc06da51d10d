{{/* Errors for changes that need running etcd members, together with a pause or a resume. */}}
{{- $name := printf "%s-etcd" (include "pilothouse.release" .) }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-record" $name) }}

{{- /* Only the StatefulSet of a paused release has this annotation. */}}
{{- $pausedReplicas := dig "metadata" "annotations" "pilothouse.io/paused-replicas" "" $statefulSet }}

{{- $hasStarted := and $statefulSet $record }}
{{- $pausesOrResumes := or .Values.paused $pausedReplicas }}
{{- if and $hasStarted $pausesOrResumes }}
  {{- $members := $pausedReplicas | default $statefulSet.spec.replicas | int }}
  {{- $etcd := dict "root" . "statefulSet" $statefulSet "record" $record "members" $members }}
  {{- include "pilothouse.validate.pausedState" $etcd }}
  {{- include "pilothouse.validate.pausedReplicas" $etcd }}
  {{- include "pilothouse.validate.pausedVersion" $etcd }}
{{- end }}

{{/* The error for a pause before keepStateOnUninstall has taken effect. Argument: dict with root and
     record (the ConfigMap of the cluster record). */}}
{{- define "pilothouse.validate.pausedState" }}
  {{- $values := .root.Values }}
  {{- $release := include "pilothouse.release" .root }}
  {{- $anchor := lookup "v1" "ConfigMap" .root.Release.Namespace (printf "%s-anchor" $release) }}

  {{- /* An uninstall deletes the state that has an owner, and only running Pods remove the owner. */}}
  {{- $isApplied := dig "metadata" "annotations" "pilothouse.io/keeps-state" "" $anchor | eq "true" }}
  {{- $isProtected := and $isApplied (not .record.metadata.ownerReferences) }}
  {{- if and $values.paused $values.keepStateOnUninstall (not $isProtected) }}
    - keepStateOnUninstall protects the volumes and keys only once the Pods have run with it. Set paused to
      false. Pause after `pilothouse wait` has succeeded.
  {{- end }}
{{- end }}

{{/* The error for another number of members. Argument: dict with root and members (the current number). */}}
{{- define "pilothouse.validate.pausedReplicas" }}
  {{- $replicas := int .root.Values.etcd.replicas }}

  {{- /* A resume may add members, which repairs a change that Helm did not check. */}}
  {{- $changesMembers := and .members (ne $replicas .members) }}
  {{- $resumesWithMore := and (not .root.Values.paused) (gt $replicas .members) }}
  {{- if and $changesMembers (not $resumesWithMore) }}
    {{- include "pilothouse.changeError" (dict
          "key" "etcd.replicas" "from" .members "to" $replicas
          "reason" "a paused etcd cannot change its members") }}
  {{- end }}
{{- end }}

{{/* Errors for another minor version of etcd. Argument: dict with root and statefulSet. */}}
{{- define "pilothouse.validate.pausedVersion" }}
  {{- $values := .root.Values }}
  {{- $version := dig "metadata" "annotations" "pilothouse.io/etcd-version" "" .statefulSet }}
  {{- $wanted := include "pilothouse.etcdVersion" .root }}

  {{- $minorStep := 0 }}
  {{- if $version }}
    {{- $minorStep = sub (semver $wanted).Minor (semver $version).Minor }}
  {{- end }}

  {{- /* A resume may raise the version, which repairs a change that Helm did not check. */}}
  {{- $changesMinor := ne $minorStep 0 }}
  {{- $resumesWithNewer := and (not $values.paused) (gt $minorStep 0) }}
  {{- if and $changesMinor (not $resumesWithNewer) }}
    - etcd.version cannot change from {{ $version }} to {{ $wanted }}, because a paused etcd cannot convert its
      data. Set etcd.version to {{ $version }}.

    {{- $pinsImage := or ($values.etcd.image).tag ($values.etcd.image).digest }}
    {{- if $pinsImage }}
      - etcd.image must keep that version too. Revert etcd.image.
    {{- end }}
  {{- end }}
{{- end }}
