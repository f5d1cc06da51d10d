{{- /* The built-in `admin` role has all these permissions, so a namespace admin can install the chart. */}}
{{- $secrets := list "ca-cluster" "ca-etcd" "ca-etcd-peer" "ca-front-proxy" "ca-internal" "keys-service-account" "keys-encryption" "kubeconfig" }}
{{- $components := include "pilothouse.componentNames" "" | fromYamlArray }}
{{- $rules := list
      (include "pilothouse.rule" (list $ "" "secrets" $secrets (list "get" "create" "patch" "update")))
      "# A change to the first key Secret triggers a check of all key Secrets."
      (include "pilothouse.rule" (list $ "" "secrets" (list "ca-cluster" "kubeconfig") (list "watch")))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "trust") (list "get" "create" "patch" "update" "watch")))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "anchor") (list "get")))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "etcd-record" "version-record") (list "get" "update")))
      (include "pilothouse.rule" (list $ "" "configmaps" (list "settings-record") (list "get" "create" "patch" "update")))
      (include "pilothouse.rule" (list $ "" "serviceaccounts" $components (list "get")))
      (include "pilothouse.rule" (list $ "" "services" (list "kube-apiserver" "konnectivity") (list "get" "watch")))
      "# Pods are read to authenticate callers, and listed to track a rotation.\n- apiGroups: [\"\"]\n  resources: [pods]\n  verbs: [get, list]" }}
{{- $replicas := max .Values.apiServer.replicas (.Values.konnectivity.enabled | ternary .Values.konnectivity.replicas 0) }}
{{- if and .Values.certificateAuthority.evictUnreachablePods .Values.podDisruptionBudgets (gt $replicas 1) }}
{{- $rules = append $rules "# Pods on a dead node are evicted. Their names are not known in advance.\n- apiGroups: [\"\"]\n  resources: [pods/eviction]\n  verbs: [create]" }}
{{- end }}
{{- if .Values.podMonitor.enabled }}
{{- $rules = append $rules (include "pilothouse.rule" (list $ "" "secrets" (list "metrics-client") (list "get" "create" "patch" "update" "watch"))) }}
{{- end }}
{{- with concat (include "pilothouse.kubeconfigSecrets" . | fromYamlArray) (and .Values.clusterAPI.enabled (list "ca") | default list) }}
{{- $rules = append $rules (include "pilothouse.rule" (list $ "" "secrets" . (list "get" "create" "patch" "update" "watch"))) }}
{{- end }}
{{- with include "pilothouse.keySourceRules" . }}
{{- $rules = append $rules . }}
{{- end }}
{{- include "pilothouse.identity" (list $ "certificate-authority" (join "\n" $rules)) }}
