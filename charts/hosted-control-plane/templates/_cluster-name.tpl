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

{{/* Rejects a default that may rename the cluster, because the cloud provider would abandon its load
     balancers. Returns a YAML list. Argument: context. */}}
{{- define "pilothouse.clusterNameErrors" -}}
{{- $errors := list -}}
{{- $cloud := .Values.cloudControllerManager -}}
{{- $flag := include "pilothouse.flagValue" (list $cloud.extraArgs "cluster-name") -}}
{{- if and $flag .Values.clusterName (ne $flag .Values.clusterName) -}}
{{- $errors = append $errors "cloudControllerManager.extraArgs: --cluster-name would override clusterName. Remove one of them." -}}
{{- else if and $cloud.enabled (not $flag) (not .Values.clusterName) -}}
{{- $name := include "pilothouse.clusterName" . -}}
{{- /* This lookup never changes the output, so tools that render without a cluster get the same objects. */ -}}
{{- $live := and .Release.IsUpgrade (lookup "apps/v1" "Deployment" .Release.Namespace (include "pilothouse.name" (list . "cloud-controller-manager"))) -}}
{{- if $live -}}
{{- $current := $name -}}
{{- range (first $live.spec.template.spec.containers).args -}}
{{- if regexMatch "^--(set-json=clusterName|cluster-name)=" . -}}
{{- $current = splitList "=" . | last | trimAll `"` -}}
{{- end -}}
{{- end -}}
{{- if ne $current $name -}}
{{- $errors = append $errors (printf "This upgrade would rename the cluster to %s, and the cloud provider would lose its load balancers. Set clusterName to %s." $name $current) -}}
{{- end -}}
{{- else if or .Values.restore.url .Values.import.awaitSnapshot -}}
{{- $source := .Values.restore.cluster | default (printf "%s.%s" .Release.Namespace (include "pilothouse.release" .)) -}}
{{- $errors = append $errors (printf "The cloud provider finds its load balancers by the cluster's name. Set clusterName to the name that the restored or imported cluster had. The default of the release %s is %s." $source (include "pilothouse.defaultClusterName" $source)) -}}
{{- end -}}
{{- end -}}
{{ toYaml $errors }}
{{- end }}
