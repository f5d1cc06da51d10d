{{/* Names and labels. tests/chart checks that they match crates/base/names. */}}

{{/* The control plane's name, which is the prefix of all object names. Argument: context. */}}
{{- define "pilothouse.release" -}}
{{ .Values.nameOverride | default .Release.Name }}
{{- end }}

{{/* An object name. Argument: list context suffix. */}}
{{- define "pilothouse.name" -}}
{{ include "pilothouse.release" (first .) }}-{{ last . }}
{{- end }}

{{/* Immutable labels for selectors and volume claims. Argument: list context component-name. */}}
{{- define "pilothouse.selector" -}}
app.kubernetes.io/name: hosted-control-plane
app.kubernetes.io/instance: {{ include "pilothouse.release" (first .) | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Pod labels. They omit the chart version, so that a new chart version alone does not restart
     Pods. Argument: list context component-name. */}}
{{- define "pilothouse.podLabels" -}}
{{ include "pilothouse.selector" . }}
app.kubernetes.io/part-of: pilothouse
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
{{- end }}

{{/* Labels of all other objects. Argument: list context component-name. */}}
{{- define "pilothouse.labels" -}}
{{ include "pilothouse.podLabels" . }}
helm.sh/chart: {{ printf "%s-%s" (first .).Chart.Name (first .).Chart.Version | replace "+" "_" }}
{{- end }}

{{/* Metadata of an object named after its component. Argument: list context component-name. */}}
{{- define "pilothouse.metadata" -}}
name: {{ include "pilothouse.name" . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "pilothouse.labels" . | nindent 2 }}
{{- end }}

{{/* Host name of one of the chart's Services. It omits the management cluster's DNS domain, which
     the chart does not know. Argument: list context suffix. */}}
{{- define "pilothouse.host" -}}
{{ include "pilothouse.name" . }}.{{ (first .).Release.Namespace }}.svc
{{- end }}

{{/* The listen address with a port. Argument: list context port. */}}
{{- define "pilothouse.listen" -}}
{{- $address := (first .).Values.listenAddress -}}
{{ contains ":" $address | ternary (printf "[%s]" $address) $address }}:{{ last . }}
{{- end }}
