{{/* The name by which cloud providers find the hosted cluster's load balancers and routes. */}}

{{/* A DNS label, because some clouds allow no dots. Joining with a dash would give `a-b/c` and `a/b-c`
     the same name. Argument: NAMESPACE.RELEASE. */}}
{{- define "pilothouse.defaultClusterName" -}}
{{ splitList "." . | last }}-{{ sha256sum . | trunc 8 }}
{{- end }}

{{/* Argument: context. */}}
{{- define "pilothouse.clusterName" -}}
{{- $release := printf "%s.%s" .Release.Namespace (include "pilothouse.release" .) -}}
{{ .Values.clusterName | default (include "pilothouse.defaultClusterName" $release) }}
{{- end }}

{{/* Rejects values that may rename the cluster, because the cloud provider would abandon its load
     balancers. Returns a YAML list. Argument: dict with root and recorded, which is the name in use. */}}
{{- define "pilothouse.clusterNameErrors" -}}
{{- $values := .root.Values -}}
{{- $cloud := $values.cloudControllerManager -}}
{{- $flag := include "pilothouse.flagValue" (list $cloud.extraArgs "cluster-name") -}}
{{- $name := $flag | default (include "pilothouse.clusterName" .root) -}}
{{- if and $flag $values.clusterName (ne $flag $values.clusterName) }}
- "cloudControllerManager.extraArgs: --cluster-name would override clusterName. Remove one of them."
{{- else if and $cloud.enabled .recorded -}}
  {{- if ne $name .recorded -}}
    {{- include "pilothouse.changeError" (dict "key" "clusterName" "from" .recorded "to" $name
          "reason" "the cloud provider finds its load balancers by that name") -}}
  {{- end -}}
{{- else if and $cloud.enabled (not (or $flag $values.clusterName)) (or $values.restore.url $values.import.awaitSnapshot) -}}
  {{- $own := printf "%s.%s" .root.Release.Namespace (include "pilothouse.release" .root) -}}
  {{- $source := $values.restore.cluster | default $own }}
- >-
  The cloud provider finds its load balancers by the cluster's name. Set clusterName to the name that the restored or
  imported cluster had. The default of the release {{ $source }} is {{ include "pilothouse.defaultClusterName" $source }}.
{{- end -}}
{{- end }}
