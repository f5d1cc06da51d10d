{{/* Addresses at which clients reach the API servers. */}}

{{/* An address as HOST:PORT. Argument: dict with address (HOST or HOST:PORT) and defaultPort. */}}
{{- define "pilothouse.withPort" }}
  {{- if regexMatch `(^[^:]|\]):[0-9]+$|^[^:\[]+:[0-9]+$` .address }}
    {{- .address }}
  {{- else }}
    {{- .address }}:{{ int .defaultPort }}
  {{- end }}
{{- end }}

{{/* The host of an address, without the brackets of an IPv6 address. Argument: HOST or HOST:PORT. */}}
{{- define "pilothouse.hostOf" }}
  {{- regexReplaceAll ":[0-9]+$" . "" | trimPrefix "[" | trimSuffix "]" }}
{{- end }}

{{/* "true" for an IP address, or nothing for a host name. Argument: host. */}}
{{- define "pilothouse.isIP" }}
  {{- if regexMatch "^[0-9.]+$|:" . }}true{{ end }}
{{- end }}

{{/* "true" for a host name, or nothing for an IP address or an empty string. Argument: host. */}}
{{- define "pilothouse.isHostName" }}
  {{- if and . (not (include "pilothouse.isIP" .)) }}true{{ end }}
{{- end }}

{{/* "true" for a loopback address or localhost, or nothing. Argument: host. */}}
{{- define "pilothouse.isLoopback" }}
  {{- if regexMatch `^127\.|^[0:]*:0*1$|^(?i:localhost)$` . }}true{{ end }}
{{- end }}

{{/* The URL of the API servers inside the management cluster. Argument: context. */}}
{{- define "pilothouse.apiServerURL" }}
  {{- $release := include "pilothouse.release" . -}}
  https://{{ $release }}-kube-apiserver.{{ .Release.Namespace }}.svc:{{ .Values.apiServer.service.port }}
{{- end }}

{{/* The external port of the API servers' Service. Argument: context. */}}
{{- define "pilothouse.apiServerPort" }}
  {{- $service := .Values.apiServer.service }}
  {{- eq $service.type "NodePort" | ternary $service.nodePort $service.port | int }}
{{- end }}

{{/* `apiServer.externalAddresses`, as a YAML list of HOST:PORT. Argument: context. */}}
{{- define "pilothouse.externalAddresses" }}
  {{- $port := include "pilothouse.apiServerPort" . }}
  {{- if include "pilothouse.isRouted" . }}
    {{- $port = 443 }}
  {{- end }}
  {{- $addresses := list }}
  {{- range .Values.apiServer.externalAddresses }}
    {{- $addresses = append $addresses (include "pilothouse.withPort" (dict "address" . "defaultPort" $port)) }}
  {{- end }}
  {{- toYaml $addresses }}
{{- end }}

{{/* `apiServer.endpointAddresses`, as a YAML list of HOST:PORT. Argument: context. */}}
{{- define "pilothouse.endpointAddresses" }}
  {{- $port := include "pilothouse.apiServerPort" . }}
  {{- $addresses := list }}
  {{- range .Values.apiServer.endpointAddresses }}
    {{- $addresses = append $addresses (include "pilothouse.withPort" (dict "address" . "defaultPort" $port)) }}
  {{- end }}
  {{- toYaml $addresses }}
{{- end }}
