{{/* "true" if deleting one etcd Pod would delete the only copy of the data (ADR 72). Argument: context. */}}
{{- define "pilothouse.podHasOnlyCopy" -}}
{{- if and .Values.etcd.storage.emptyDir (eq (int .Values.etcd.replicas) 1) }}true{{ end -}}
{{- end }}

{{/* Differences between etcd.storage and the storage that exists, as a YAML list of errors. Kubernetes
     also rejects a changed claim template, but only after Helm has applied the other objects. The
     lookups never change the output. Argument: context. */}}
{{- define "pilothouse.etcdStorageErrors" -}}
{{- if not (.Values.etcd.external).endpoints -}}
{{- $storage := .Values.etcd.storage -}}
{{- $bytes := include "pilothouse.bytes" $storage.size | int64 -}}
{{- $name := include "pilothouse.name" (list . "etcd") -}}
{{- $move := "To change it, restore a backup into a new release." -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $template := dig "spec" "volumeClaimTemplates" list $set | first -}}
{{- /* During a volume expansion, the Pods run without a StatefulSet. */ -}}
{{- $pod := dig "spec" "template" dict $set | default (lookup "v1" "Pod" .Release.Namespace (printf "%s-0" $name)) -}}
{{- $emptyDir := false -}}
{{- range dig "spec" "volumes" list $pod -}}
{{- if and (eq .name "data") (hasKey . "emptyDir") }}{{ $emptyDir = true }}{{ end -}}
{{- end -}}
{{- if and .Release.IsUpgrade $pod (ne $emptyDir (not (empty $storage.emptyDir))) }}
- {{ printf "etcd.storage.emptyDir cannot change from %t to %t. Set etcd.storage.emptyDir to %t. %s" $emptyDir (not $emptyDir) $emptyDir $move | quote }}
{{- else if $template -}}
{{- $class := $template.spec.storageClassName | default "" -}}
{{- if ne $class ($storage.className | default "") }}
- {{ printf "etcd.storage.className cannot change from %q to %q. Set etcd.storage.className to %q. %s" $class ($storage.className | default "") $class $move | quote }}
{{- end -}}
{{- $size := $template.spec.resources.requests.storage -}}
{{- if ne (include "pilothouse.bytes" $size | int64) $bytes }}
- {{ printf "etcd.storage.size cannot change from %s to %v. Set etcd.storage.size to %s, or follow \"Expand etcd's volumes\" in the chart's README." $size $storage.size $size | quote }}
{{- end -}}
{{- else if not $set -}}
{{- /* A new StatefulSet uses existing claims as they are. */ -}}
{{- range until (int .Values.etcd.replicas) -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) -}}
{{- if and $claim (not $claim.metadata.deletionTimestamp) -}}
{{- $size := $claim.spec.resources.requests.storage -}}
{{- if $storage.emptyDir }}
- {{ printf "etcd.storage.emptyDir is true, but this release has data in the claim %s. Set etcd.storage.emptyDir to false, or use another release name." $claim.metadata.name | quote }}
{{- else if lt (include "pilothouse.bytes" $size | int64) $bytes }}
- {{ printf "etcd.storage.size is %v, but the claim %s has only %s. Set etcd.storage.size to %s, or expand the claim first." $storage.size $claim.metadata.name $size $size | quote }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}
