{{/* Commands that free a fixed value while the control plane has no data
     (docs/design/settings.md#first-install). An operator can run a command much later, so each one
     repeats its checks. */}}

{{/* A command that fails once the control plane has data, or nothing if it has data now.
     Argument: dict with root and release. */}}
{{- define "pilothouse.noDataCheck" }}
  {{- $namespace := .root.Release.Namespace }}

  {{- /* etcd has at most five members. */}}
  {{- $hasVolume := false }}
  {{- range $ordinal := until 5 }}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-etcd-%d" $.release $ordinal) }}
    {{- $hasVolume = or $hasVolume (dig "spec" "volumeName" "" $claim) }}
  {{- end }}

  {{- /* The cluster record is written before etcd first starts. The version record covers a lost cluster
         record, but a restore writes it before a claim has a volume. */}}
  {{- $records := list (printf "%s-etcd-record" .release) }}
  {{- $restoreAwaitsVolume := and .root.Values.restore.url (not $hasVolume) }}
  {{- if not $restoreAwaitsVolume }}
    {{- $records = append $records (printf "%s-version-record" .release) }}
  {{- end }}

  {{- $hasData := false }}
  {{- range $record := $records }}
    {{- $hasData = or $hasData (lookup "v1" "ConfigMap" $namespace $record) }}
  {{- end }}

  {{- if not $hasData -}}
    kubectl -n {{ $namespace }} wait --timeout=0 --for=delete configmap/{{ join " configmap/" $records }}
  {{- end }}
{{- end }}

{{/* The end of an error that offers to delete objects, or nothing if the control plane has data.
     Argument: dict with root, release, objects (arguments of `kubectl delete`), and optionally claim.
     The command fails once that claim has been replaced. */}}
{{- define "pilothouse.correction" }}
  {{- $kubectl := printf "kubectl -n %s" .root.Release.Namespace }}
  {{- $noDataCheck := include "pilothouse.noDataCheck" . }}

  {{- if $noDataCheck }}
    The control plane has no data yet. To use the new value, delete the old objects with this command and apply the values again:
    {{ $noDataCheck }} &&
    {{- with .claim }}
      {{ $kubectl }} wait --timeout=0 --for='jsonpath={.metadata.uid}={{ .metadata.uid }}' pvc/{{ .metadata.name }} &&
    {{- end }}
    {{ $kubectl }} delete --ignore-not-found {{ .objects }}
  {{- end }}
{{- end }}

{{/* The error for an etcd.storage that differs from the StatefulSet or the empty claims of an earlier
     attempt, or nothing. Argument: dict with root and statefulSet, which may be empty. */}}
{{- define "pilothouse.validate.unusedStorage" }}
  {{- $release := include "pilothouse.release" .root }}

  {{- /* The command deletes the StatefulSet, and only the claims that cannot have data. */}}
  {{- $objects := list (printf "statefulset/%s-etcd" $release) }}
  {{- $emptyClaims := list }}
  {{- range $ordinal := until 5 }}
    {{- $name := printf "data-%s-etcd-%d" $release $ordinal }}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $.root.Release.Namespace $name }}
    {{- $candidate := dict "claim" $claim "statefulSet" $.statefulSet "release" $release }}
    {{- if and $claim (include "pilothouse.isEmptyClaim" $candidate) }}
      {{- $emptyClaims = append $emptyClaims $claim }}
      {{- $objects = append $objects (printf "pvc/%s" $name) }}
    {{- end }}
  {{- end }}

  {{- /* Without a StatefulSet, only the claims show what the earlier attempt used. */}}
  {{- $earlierClaims := dig "spec" "volumeClaimTemplates" $emptyClaims .statefulSet }}
  {{- $comparison := dict "claims" $earlierClaims "storage" .root.Values.etcd.storage }}
  {{- $differences := include "pilothouse.storageDifferences" $comparison }}

  {{- /* If the control plane has data, there is no correction, and its volumes follow the values. */}}
  {{- if $differences }}
    {{- $correction := include "pilothouse.correction" (dict
          "root" .root "release" $release "objects" (join " " $objects) "claim" (first $emptyClaims)) }}
    {{- if $correction }}
      - An earlier attempt used {{ $differences }}, which Kubernetes cannot change. {{- $correction }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* "true" if a claim stays and is empty as long as the control plane has no data, or nothing.
     Argument: dict with claim, release and statefulSet, which may be empty. */}}
{{- define "pilothouse.isEmptyClaim" }}
  {{- $metadata := .claim.metadata }}
  {{- $spec := .claim.spec }}

  {{- /* A volume that is older than the StatefulSet can have data. */}}
  {{- $isNew := and .statefulSet (ge $metadata.creationTimestamp .statefulSet.metadata.creationTimestamp) }}
  {{- $hasOldVolume := and $spec.volumeName (not $isNew) }}

  {{- /* So can a volume that the operator has provided. */}}
  {{- $isOfRelease := eq (dig "labels" "app.kubernetes.io/instance" "" $metadata) .release }}
  {{- $isBoundByController := dig "annotations" "pv.kubernetes.io/bound-by-controller" "" $metadata }}
  {{- $namesItsVolume := and $spec.volumeName (not $isBoundByController) }}
  {{- $isProvided := or $spec.dataSourceRef $spec.selector $namesItsVolume (not $isOfRelease) }}

  {{- if not (or $hasOldVolume $isProvided $metadata.deletionTimestamp) }}true{{ end }}
{{- end }}

{{/* The class and size of claims where they differ from the values, as part of a sentence, or nothing.
     Argument: dict with claims (or claim templates) and storage (the values). */}}
{{- define "pilothouse.storageDifferences" }}
  {{- $wantedClass := .storage.className | default "" }}
  {{- $wantedBytes := include "pilothouse.bytes" .storage.size | int64 }}

  {{- $differences := list }}
  {{- range $claim := .claims }}
    {{- /* Kubernetes writes the default class into a new claim. No field manager owns it then. */}}
    {{- $class := $claim.spec.storageClassName | default "" }}
    {{- $managed := $claim.metadata.managedFields }}
    {{- $isDefault := and $managed (not (contains "f:storageClassName" (toJson $managed))) }}
    {{- $keepsDefault := and $isDefault (not $wantedClass) }}
    {{- if and (ne $class $wantedClass) (not $keepsDefault) }}
      {{- $differences = append $differences (printf "etcd.storage.className %q" $class) }}
    {{- end }}

    {{- $size := $claim.spec.resources.requests.storage }}
    {{- if ne (include "pilothouse.bytes" $size | int64) $wantedBytes }}
      {{- $differences = append $differences (printf "etcd.storage.size %s" $size) }}
    {{- end }}
  {{- end }}

  {{- uniq $differences | join " and " }}
{{- end }}
