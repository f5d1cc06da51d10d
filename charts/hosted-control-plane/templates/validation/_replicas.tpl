{{/* Errors for replica counts that are null. */}}
{{- range $section := list
      "etcd" "controllerManager" "scheduler" "cloudControllerManager" "konnectivity" "certificateAuthority"
      "clusterBootstrap" "apiServer" }}
  {{- if not (get $.Values $section).replicas }}
    - Set {{ $section }}.replicas to a number. The only value for an autoscaler is apiServer.autoscaled.
  {{- end }}
{{- end }}
{{- if and .Values.apiServer.autoscaled (.Values.hibernation).after }}
  - An autoscaler would take each wake for load, and each new Pod wakes the control plane. Set
    apiServer.autoscaled to false, or remove hibernation.after.
{{- end }}
