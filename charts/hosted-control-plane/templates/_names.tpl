{{/*
Names and labels. tests/system/chart checks that they match crates/base/names.

Every object is named RELEASE-SUFFIX. A Service's host name is RELEASE-SUFFIX.NAMESPACE.svc, without
the management cluster's DNS domain, which the chart does not know.

In all templates, "context" and `root` mean Helm's top-level object. A "component" is a dict with root
and name, such as `dict "root" $ "name" "etcd"`. _pod.tpl adds more keys.
*/}}

{{/* The control plane's name, which is the prefix of all object names. Argument: context. */}}
{{- define "pilothouse.release" }}
  {{- .Values.nameOverride | default .Release.Name }}
{{- end }}

{{/* The name by which cloud providers find the hosted cluster's load balancers and routes. Argument: context. */}}
{{- define "pilothouse.clusterName" }}
  {{- $release := printf "%s.%s" .Release.Namespace (include "pilothouse.release" .) }}
  {{- .Values.clusterName | default (include "pilothouse.defaultClusterName" $release) }}
{{- end }}

{{/* The default cluster name. It is a DNS label, because some clouds allow no dots. Joining with a dash
     would give `a-b/c` and `a/b-c` the same name. Argument: NAMESPACE.RELEASE. */}}
{{- define "pilothouse.defaultClusterName" }}
  {{- splitList "." . | last }}-{{ sha256sum . | trunc 8 }}
{{- end }}

{{/* Immutable labels for selectors and volume claims. Argument: component. */}}
{{- define "pilothouse.selector" -}}
app.kubernetes.io/name: hosted-control-plane
app.kubernetes.io/instance: {{ include "pilothouse.release" .root | quote }}
app.kubernetes.io/component: {{ .name }}
{{- end }}

{{/* Pod labels. They omit the chart version, so that a new chart version alone does not restart
     Pods. Argument: component. */}}
{{- define "pilothouse.podLabels" -}}
{{ include "pilothouse.selector" . }}
app.kubernetes.io/part-of: pilothouse
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
{{- end }}

{{/* Labels of all other objects. Argument: as for "pilothouse.metadata". */}}
{{- define "pilothouse.labels" }}
  {{- $labels := include "pilothouse.podLabels" . | fromYaml }}
  {{- /* Flux appends "+DIGEST" to the version, which can exceed the length of a label. */}}
  {{- $chart := printf "%s-%s" .root.Chart.Name .root.Chart.Version }}
  {{- $_ := set $labels "helm.sh/chart" ($chart | replace "+" "_" | trunc 63 | trimAll "-_.") }}
  {{- $common := .root.Values.commonLabels | default dict }}
  {{- range $key, $_ := $common }}
    {{- if or (hasKey $labels $key) (hasPrefix "pilothouse.io/" $key) }}
      {{- fail (printf "Remove %s from commonLabels. The chart sets this label itself." $key) }}
    {{- end }}
  {{- end }}
  {{- merge $labels ((.custom).labels | default dict) $common | toYaml }}
{{- end }}

{{/* An object's metadata. Argument: component, optionally with these keys:
       suffix  The end of the object's name. Defaults to the component's name.
       custom  A section of the values with the user's `labels` and `annotations`. */}}
{{- define "pilothouse.metadata" -}}
name: {{ include "pilothouse.release" .root }}-{{ .suffix | default .name }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- include "pilothouse.labels" . | nindent 2 }}
{{- with (.custom).annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
