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
      (include "pilothouse.rule" (list $ "" "serviceaccounts" $components (list "get")))
      (include "pilothouse.rule" (list $ "" "services" (list "kube-apiserver" "konnectivity") (list "get" "watch")))
      "# Pods are read to authenticate callers, and listed to track a rotation.\n- apiGroups: [\"\"]\n  resources: [pods]\n  verbs: [get, list]" }}
{{- if .Values.podMonitor.enabled }}
{{- $rules = append $rules (include "pilothouse.rule" (list $ "" "secrets" (list "metrics-client") (list "get" "create" "patch" "update" "watch"))) }}
{{- end }}
{{- with include "pilothouse.keySourceRules" . }}
{{- $rules = append $rules . }}
{{- end }}
{{- include "pilothouse.identity" (list $ "certificate-authority" (join "\n" $rules)) }}
