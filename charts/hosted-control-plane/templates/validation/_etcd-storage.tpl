{{/* Errors in etcd's storage. */}}
{{- $etcd := .Values.etcd }}
{{- $storage := $etcd.storage }}
{{- $bytes := include "pilothouse.bytes" $storage.size | int64 }}
{{- $quota := include "pilothouse.bytes" $etcd.quota | int64 }}
{{- $hasOwnEtcd := not (include "pilothouse.hasExternalEtcd" .) }}
{{- $mebibyte := 1048576 }}

{{- /* The volume must not fill up before the database reaches its quota. */}}
{{- $smallerQuota := include "pilothouse.smallerQuota" (dict "size" $storage.size "quota" $quota) }}
{{- if $smallerQuota }}
  {{- $needed := max (div (mul $quota 5) 2) (add $quota (mul 400 $mebibyte)) }}
  {{- $fitsSmallestQuota := ge $bytes (mul 500 $mebibyte) }}
  - etcd.quota {{ $etcd.quota }} is too large for etcd.storage.size {{ $storage.size }}. The write-ahead log and
    a defragmentation need space too. Set
    {{- if $fitsSmallestQuota }} etcd.quota to {{ $smallerQuota }}, or{{ end }}
    etcd.storage.size to {{ div (add $needed $mebibyte -1) $mebibyte }}Mi.
{{- end }}

{{- /* etcd accepts only reads and deletes once its database reaches the quota. */}}
{{- if lt $quota (mul 100 $mebibyte) }}
  - etcd.quota {{ $etcd.quota }} is too small for a working cluster. Set it to at least 100Mi.
{{- end }}

{{- /* Only a running certificate authority removes the owner of a claim. */}}
{{- $pausesEtcd := and .Values.paused $hasOwnEtcd }}
{{- if and $pausesEtcd (not .Values.keepStateOnUninstall) }}
  - The volumes of a paused etcd cannot be protected from an uninstall later. Apply keepStateOnUninstall: true
    first, and then set paused.
{{- end }}

{{- /* Without data, etcd has no leader that could replace a volume. Deleting it is the simplest remedy. */}}
{{- if $hasOwnEtcd }}
  {{- $name := printf "%s-etcd" (include "pilothouse.release" .) }}
  {{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- include "pilothouse.validate.unusedStorage" (dict "root" . "statefulSet" $statefulSet) }}
{{- end }}

{{/* Nothing if the quota fits the volume. Otherwise the quota that the sizing guide allows, which is 40% of
     the volume. Argument: dict with size, and quota in bytes. */}}
{{- define "pilothouse.smallerQuota" }}
  {{- $mebibyte := 1048576 }}
  {{- $bytes := include "pilothouse.bytes" .size | int64 }}

  {{- /* etcd keeps six WAL files of 64 MB each (server/etcdmain --max-wals, server/storage/wal). */}}
  {{- $withoutLog := sub $bytes (mul 400 $mebibyte) }}
  {{- $largestQuota := min $withoutLog (div (mul $bytes 8) 10) }}
  {{- $advisedQuota := min $withoutLog (div (mul $bytes 4) 10) }}

  {{- if gt .quota $largestQuota }}
    {{- div $advisedQuota $mebibyte }}Mi
  {{- end }}
{{- end }}
