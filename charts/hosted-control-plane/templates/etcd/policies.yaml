{{- if not (.Values.etcd.external).endpoints }}
{{- /* IfHealthyBudget protects unready members, which may hold the last copy of the data on a
       node-local disk. The budget allows one disruption even with five members, because two
       concurrent drains would leave no margin. If two members are unhealthy, the budget therefore
       blocks a rollout, and the leader's supervisor reports which Pod to delete manually.
       A single member with a volume gets no budget, because a drain could never finish. */}}
{{- if and (or .Values.podDisruptionBudgets .Values.etcd.storage.emptyDir) (gt (int .Values.etcd.replicas) 1) }}
{{ include "pilothouse.disruptionBudget" (list $ "etcd" "IfHealthyBudget") }}
---
{{- end }}
{{- /* This budget stops drains, autoscalers and older supervisors, which evict their own Pod. It has
       its own name, so that Helm removes it only after the StatefulSet was updated (ADR 72). */}}
{{- if include "pilothouse.podHasOnlyCopy" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- $metadata := include "pilothouse.metadata" (list $ "etcd") | fromYaml }}
  {{- set $metadata "name" (include "pilothouse.name" (list $ "etcd-only-copy")) | toYaml | nindent 2 }}
  annotations:
    argocd.argoproj.io/sync-options: PruneLast=true
spec:
  maxUnavailable: 0
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      {{- include "pilothouse.selector" (list $ "etcd") | nindent 6 }}
---
{{- end }}
{{ $clients := include "pilothouse.ingressFrom" (list $ (list "kube-apiserver" "etcd-backup") (list 2379)) | fromYamlArray }}
{{- $members := include "pilothouse.ingressFrom" (list $ (list "etcd") (list 2379 2380 8686)) | fromYamlArray }}
{{- $metrics := list 8686 }}
{{- with include "pilothouse.etcdMetricsPort" . | int }}{{ $metrics = append $metrics . }}{{ end }}
{{- include "pilothouse.networkPolicy" (list $ "etcd" (concat $clients $members) $metrics) }}
{{- end }}
