{{/* Errors for replica counts that are null. Argument: context. */}}
{{- define "pilothouse.validate.replicas" }}
  {{- range $section := list
        "etcd" "controllerManager" "scheduler" "cloudControllerManager" "konnectivity" "certificateAuthority"
        "clusterBootstrap" }}
    {{- if not (get $.Values $section).replicas }}
      - Only the API servers can have an autoscaler. Set {{ $section }}.replicas to a number.
    {{- end }}
  {{- end }}
  {{- if and (not .Values.apiServer.replicas) (.Values.hibernation).after }}
    - An autoscaler would take each wake for load, and each new Pod wakes the control plane. Set
      apiServer.replicas to a number, or remove hibernation.after.
  {{- end }}
{{- end }}
