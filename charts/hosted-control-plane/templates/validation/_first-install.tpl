{{/* Commands that free a fixed value while the control plane has no data
     (docs/design/settings.md#first-install). An operator can run a command much later, so each one
     repeats its checks. */}}

{{/* A command that fails once the control plane has data, or nothing if it has data now.
     Argument: dict with root and release. */}}
{{- define "pilothouse.noDataCheck" }}
  {{- /* The cluster record is written before etcd first starts. The version record covers a lost cluster
         record, but a restore writes it before a claim has a volume. */}}
  {{- $namespace := .root.Release.Namespace }}
  {{- $hasVolume := false }}
  {{- range until 5 }}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-etcd-%d" $.release .) }}
    {{- $hasVolume = or $hasVolume (dig "spec" "volumeName" "" $claim) }}
  {{- end }}
  {{- $records := list (printf "%s-etcd-record" .release) }}
  {{- if or $hasVolume (not .root.Values.restore.url) }}
    {{- $records = append $records (printf "%s-version-record" .release) }}
  {{- end }}
  {{- $hasData := false }}
  {{- range $records }}
    {{- $hasData = or $hasData (lookup "v1" "ConfigMap" $namespace .) }}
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
  {{- with include "pilothouse.noDataCheck" . }}
    The control plane has no data yet. To use the new value, delete the old objects with this command and apply the values again:
    {{ . }} &&
    {{- with $.claim }}
      {{ $kubectl }} wait --timeout=0 --for='jsonpath={.metadata.uid}={{ .metadata.uid }}' pvc/{{ .metadata.name }} &&
    {{- end }}
    {{ $kubectl }} delete --ignore-not-found {{ $.objects }}
  {{- end }}
{{- end }}

{{/* The error for an etcd.storage that differs from the StatefulSet or the empty claims of an earlier
     attempt, or nothing. Argument: dict with root and statefulSet, which may be empty. */}}
{{- define "pilothouse.validate.unusedStorage" }}
  {{- $release := include "pilothouse.release" .root }}
  {{- $storage := .root.Values.etcd.storage }}
  {{- $objects := list (printf "statefulset/%s-etcd" $release) }}
  {{- $emptyClaims := list }}
  {{- range $ordinal := until 5 }}
    {{- $name := printf "data-%s-etcd-%d" $release $ordinal }}
    {{- with lookup "v1" "PersistentVolumeClaim" $.root.Release.Namespace $name }}
      {{- /* A volume that is older than the StatefulSet, or that the operator has provided, can have data. */}}
      {{- $isNew := and $.statefulSet (ge .metadata.creationTimestamp $.statefulSet.metadata.creationTimestamp) }}
      {{- $isProvided := or .spec.dataSourceRef .spec.selector
            (ne (dig "labels" "app.kubernetes.io/instance" "" .metadata) $release)
            (and .spec.volumeName (not (dig "annotations" "pv.kubernetes.io/bound-by-controller" "" .metadata))) }}
      {{- if and (or $isNew (not .spec.volumeName)) (not $isProvided) (not .metadata.deletionTimestamp) }}
        {{- $emptyClaims = append $emptyClaims . }}
        {{- $objects = append $objects (printf "pvc/%s" $name) }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- $differences := list }}
  {{- range dig "spec" "volumeClaimTemplates" $emptyClaims .statefulSet }}
    {{- $class := .spec.storageClassName | default "" }}
    {{- /* Kubernetes writes the default class into a new claim. No field manager owns it then. */}}
    {{- $managed := .metadata.managedFields }}
    {{- $isDefault := and $managed (not (contains "f:storageClassName" (toJson $managed))) }}
    {{- if and (ne $class ($storage.className | default "")) (or $storage.className (not $isDefault)) }}
      {{- $differences = append $differences (printf "etcd.storage.className %q" $class) }}
    {{- end }}
    {{- $size := .spec.resources.requests.storage }}
    {{- if ne (include "pilothouse.bytes" $size | int64) (include "pilothouse.bytes" $storage.size | int64) }}
      {{- $differences = append $differences (printf "etcd.storage.size %s" $size) }}
    {{- end }}
  {{- end }}
  {{- if $differences }}
    {{- with include "pilothouse.correction" (dict
          "root" .root "release" $release "objects" (join " " $objects) "claim" (first $emptyClaims)) }}
      - An earlier attempt used {{ uniq $differences | join " and " }}, which Kubernetes cannot change. {{- . }}
    {{- end }}
  {{- end }}
{{- end }}
