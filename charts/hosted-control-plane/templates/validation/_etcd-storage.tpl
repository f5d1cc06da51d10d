{{/* Errors in etcd's storage, and differences from the storage that exists. */}}
{{- $etcd := .Values.etcd }}
{{- $storage := $etcd.storage }}
{{- $bytes := include "pilothouse.bytes" $storage.size | int64 }}
{{- $quota := include "pilothouse.bytes" $etcd.quota | int64 }}
{{- $mebibyte := 1048576 }}
{{- $guide := "docs/how-to/grow-a-control-plane.md" }}

{{- /* Nothing if the quota fits the volume. Otherwise the quota that the sizing guide allows, which is 40% of
       the volume. Argument: dict with size, and quota in bytes. */}}
{{- define "pilothouse.smallerQuota" }}
  {{- $bytes := include "pilothouse.bytes" .size | int64 }}
  {{- /* etcd keeps six WAL files of 64 MB each (server/etcdmain --max-wals, server/storage/wal). */}}
  {{- $withoutLog := sub $bytes (mul 400 1048576) }}
  {{- if gt .quota (min $withoutLog (div (mul $bytes 8) 10)) }}
    {{- div (min $withoutLog (div (mul $bytes 4) 10)) 1048576 }}Mi
  {{- end }}
{{- end }}

{{- $smallerQuota := include "pilothouse.smallerQuota" (dict "size" $storage.size "quota" $quota) }}
{{- if $smallerQuota }}
  {{- $needed := max (div (mul $quota 5) 2) (add $quota (mul 400 $mebibyte)) }}
  - etcd.quota {{ $etcd.quota }} is too large for etcd.storage.size {{ $storage.size }}. The write-ahead log and
    a defragmentation need space too. Set
    {{- if ge $bytes (mul 500 $mebibyte) }} etcd.quota to {{ $smallerQuota }}, or{{ end }}
    etcd.storage.size to {{ div (add $needed $mebibyte -1) $mebibyte }}Mi. To enlarge existing volumes, follow
    {{ $guide }}.
{{- end }}
{{- if lt $quota (mul 100 $mebibyte) }}
  - etcd.quota {{ $etcd.quota }} is too small for a working cluster. Set it to at least 100Mi.
{{- end }}

{{- $pausesEtcd := and .Values.paused (not ($etcd.external).endpoints) }}
{{- if and $pausesEtcd (not .Values.keepStateOnUninstall) }}
  {{- /* Only a running certificate authority removes the owner of a claim. */}}
  - The volumes of a paused etcd cannot be protected from an uninstall later. Apply keepStateOnUninstall: true
    first, and then set paused.
{{- end }}

{{- /* Kubernetes also rejects a changed claim template, but only after Helm has applied the other
       objects. The lookups never change the output. */}}
{{- if not ($etcd.external).endpoints }}
  {{- $namespace := .Release.Namespace }}
  {{- $name := printf "%s-etcd" (include "pilothouse.release" .) }}
  {{- $statefulSet := lookup "apps/v1" "StatefulSet" $namespace $name }}
  {{- $claimTemplate := dig "spec" "volumeClaimTemplates" list $statefulSet | first }}
  {{- $unused := include "pilothouse.validate.unusedStorage" (dict "root" . "statefulSet" $statefulSet) }}
  {{- if $unused }}
    {{- $unused }}
  {{- else if $claimTemplate }}
    {{- $class := $claimTemplate.spec.storageClassName | default "" }}
    {{- $wantedClass := $storage.className | default "" }}
    {{- if ne $class $wantedClass }}
      - etcd.storage.className cannot change from {{ quote $class }} to {{ quote $wantedClass }}. Set
        etcd.storage.className to {{ quote $class }}, or follow {{ $guide }}.
    {{- end }}
    {{- $size := $claimTemplate.spec.resources.requests.storage }}
    {{- if ne (include "pilothouse.bytes" $size | int64) $bytes }}
      - etcd.storage.size cannot change from {{ $size }} to {{ $storage.size }}. Set etcd.storage.size
        to {{ $size }}
        {{- with include "pilothouse.smallerQuota" (dict "size" $size "quota" $quota) }} and etcd.quota to {{ . }}{{ end }},
        or follow {{ $guide }}.
    {{- end }}
  {{- else if not $statefulSet }}
    {{- /* A new StatefulSet uses existing claims as they are. */}}
    {{- range $ordinal := until (int $etcd.replicas) }}
      {{- $claimName := printf "data-%s-%d" $name $ordinal }}
      {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace $claimName }}
      {{- if and $claim (not $claim.metadata.deletionTimestamp) }}
        {{- $size := $claim.spec.resources.requests.storage }}
        {{- if lt (include "pilothouse.bytes" $size | int64) $bytes }}
          - etcd.storage.size is {{ $storage.size }}, but the claim {{ $claimName }} has only {{ $size }}. Set
            etcd.storage.size to {{ $size }}
            {{- with include "pilothouse.smallerQuota" (dict "size" $size "quota" $quota) }} and etcd.quota to {{ . }}{{ end }}.
            To enlarge the volumes afterward, follow {{ $guide }}.
            {{- if include "pilothouse.noDataCheck" (dict "root" $ "release" (include "pilothouse.release" $)) }}
              If the claim is from an install that never worked, follow "Uninstall" in docs/how-to/install.md instead.
            {{- end }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
