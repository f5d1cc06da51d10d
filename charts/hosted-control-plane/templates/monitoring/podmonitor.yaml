{{- if .Values.podMonitor.enabled }}
{{- $monitor := .Values.podMonitor }}
{{- $release := include "pilothouse.release" . }}
{{- $secret := printf "%s-metrics-client" $release }}
{{- /* Pod IPs change, but every serving certificate contains the name localhost. */}}
{{- $tls := dict
      "serverName" "localhost"
      "ca" (dict "configMap" (dict "name" (printf "%s-trust" $release) "key" "cluster.crt"))
      "cert" (dict "secret" (dict "name" $secret "key" "tls.crt"))
      "keySecret" (dict "name" $secret "key" "tls.key") }}
{{- /* Other components have an https port too, but serve no metrics on it. */}}
{{- $upstream := dict
      "action" "keep"
      "sourceLabels" (list "__meta_kubernetes_pod_label_app_kubernetes_io_component")
      "regex" "kube-apiserver|kube-controller-manager|kube-scheduler|cloud-controller-manager" }}
{{- $endpoints := list
      (dict "port" "health")
      (dict "port" "metrics")
      (dict "port" "https" "scheme" "https" "tlsConfig" $tls "relabelings" (list $upstream)) }}
{{- if include "pilothouse.hibernates" . }}
  {{- /* A scrape of the API servers' https port would keep them awake. */}}
  {{- $_ := set $upstream "regex" (trimPrefix "kube-apiserver|" $upstream.regex) }}
  {{- $endpoints = append $endpoints (dict "port" "direct" "scheme" "https" "tlsConfig" $tls) }}
{{- end }}
{{- range $endpoint := $endpoints }}
  {{- $_ := merge $endpoint (dict "path" "/metrics" "interval" $monitor.interval) }}
  {{- /* The health port serves no histograms. */}}
  {{- $hasHistograms := ne $endpoint.port "health" }}
  {{- $rules := list }}
  {{- if and $hasHistograms (not $monitor.allBuckets) }}
    {{- $rules = $.Files.Get "monitoring/buckets.yaml" | fromYamlArray }}
  {{- end }}
  {{- /* The user's rules come last, because they may change the labels that ours match. */}}
  {{- with concat $rules ($monitor.metricRelabelings | default list) }}
    {{- $_ := set $endpoint "metricRelabelings" . }}
  {{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $release | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (dict "root" $ "name" "monitoring" "custom" $monitor) | nindent 4 }}
spec:
  sampleLimit: {{ int $monitor.sampleLimit }}
  selector:
    matchLabels:
      app.kubernetes.io/name: hosted-control-plane
      app.kubernetes.io/instance: {{ $release | quote }}
  podMetricsEndpoints:
    {{- toYaml $endpoints | nindent 4 }}
{{- end }}
