{{- if .Values.podMonitor.enabled }}
{{- $monitor := .Values.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "pilothouse.release" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "pilothouse.labels" (list $ "monitoring") | fromYaml) $monitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: hosted-control-plane
      app.kubernetes.io/instance: {{ include "pilothouse.release" . | quote }}
  podMetricsEndpoints:
    - {port: health, path: /metrics, interval: {{ $monitor.interval }}}
    {{- if .Values.etcd.metricsPort }}
    - {port: metrics, path: /metrics, interval: {{ $monitor.interval }}}
    {{- end }}
    {{- with $monitor.clientCertificateSecret }}
    {{- /* API servers and controllers. The certificate-authority's https port serves no metrics. */}}
    - port: https
      path: /metrics
      scheme: https
      interval: {{ $monitor.interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
          regex: certificate-authority
          action: drop
      tlsConfig:
        {{- /* Pod IPs change, but every serving certificate contains this name. */}}
        serverName: localhost
        ca: {configMap: {name: {{ include "pilothouse.name" (list $ "trust") }}, key: cluster.crt}}
        cert: {secret: {name: {{ . }}, key: tls.crt}}
        keySecret: {name: {{ . }}, key: tls.key}
    {{- end }}
{{- end }}
