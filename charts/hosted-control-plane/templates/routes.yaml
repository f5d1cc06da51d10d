{{- /* Routes that pass TLS through by host name: for clients, agents and the proxies on nodes. */}}
{{- $api := .Values.apiServer }}
{{- $apiHosts := include "pilothouse.routedHosts" . | fromYamlArray }}
{{- $backends := dict "kube-apiserver" (dict "hosts" $apiHosts "port" $api.service.port) }}
{{- if include "pilothouse.konnectivityIsRouted" . }}
  {{- $host := include "pilothouse.hostOf" .Values.konnectivity.externalAddress | lower }}
  {{- $_ := set $backends "konnectivity" (dict "hosts" (list $host) "port" .Values.konnectivity.service.port) }}
{{- end }}
{{- with $address := include "pilothouse.nodeProxyAddress" . }}
  {{- $host := include "pilothouse.hostOf" $address }}
  {{- $_ := set $backends "kube-apiserver-proxy" (dict "hosts" (list $host) "port" 6445) }}
{{- end }}
{{- range $name, $backend := $backends }}
{{- $service := printf "%s-%s" (include "pilothouse.release" $) $name }}
{{- if $api.tlsRoute.enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" $name "custom" $api.tlsRoute) | nindent 2 }}
spec:
  parentRefs:
    {{- toYaml $api.tlsRoute.parentRefs | nindent 4 }}
  hostnames:
    {{- toYaml $backend.hosts | nindent 4 }}
  rules:
    - backendRefs:
        - {name: {{ $service }}, port: {{ $backend.port }}}
{{- end }}
{{- if $api.ingress.enabled }}
{{- $ingress := deepCopy $api.ingress }}
{{- $default := "nginx.ingress.kubernetes.io/ssl-passthrough" }}
{{- if and $ingress.annotations (not (get $ingress.annotations $default)) }}
  {{- $_ := unset $ingress.annotations $default }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" $name "custom" $ingress) | nindent 2 }}
spec:
  {{- with $api.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  rules:
    {{- range $backend.hosts }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ $service }}, port: {number: {{ $backend.port }}}}
    {{- end }}
{{- end }}
{{- end }}
