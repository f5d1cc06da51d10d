{{- if not (include "pilothouse.hasExternalEtcd" .) }}
{{- /* IfHealthyBudget protects unready members, which may hold the last copy of the data on a
       node-local disk. The budget allows one disruption even with five members, because two
       concurrent drains would leave no margin. If two members are unhealthy, the budget therefore
       denies all evictions, and the leader's supervisor deletes an unhealthy, outdated Pod instead.
       A single member gets no budget, because a drain could never finish. */}}
{{- if and .Values.podDisruptionBudgets (gt (int .Values.etcd.replicas) 1) }}
{{ include "pilothouse.disruptionBudget" (dict "root" $ "name" "etcd" "unhealthyPodEvictionPolicy" "IfHealthyBudget") }}
---
{{- end }}
{{- $clients := dict "root" $ "components" (list "kube-apiserver" "etcd-backup") "ports" (list 2379) }}
{{- $members := dict "root" $ "components" (list "etcd") "ports" (list 2379 2380 8686) }}
{{- $ingress := list
      (include "pilothouse.ingressRule" $clients | fromYaml)
      (include "pilothouse.ingressRule" $members | fromYaml) }}
{{- $metricsPorts := list 8686 (include "pilothouse.etcdMetricsPort" . | int) | compact }}
{{ include "pilothouse.networkPolicy" (dict "root" $ "name" "etcd" "ingress" $ingress "metricsPorts" $metricsPorts) }}
{{- end }}
