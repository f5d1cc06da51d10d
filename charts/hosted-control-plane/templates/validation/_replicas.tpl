{{/* Errors in the replica counts. */}}

{{- /* In other charts, null leaves the count to an autoscaler. Here, the templates need the number. */}}
{{- range $section := list
      "etcd" "controllerManager" "scheduler" "cloudControllerManager" "konnectivity" "certificateAuthority"
      "clusterBootstrap" "apiServer" }}
  {{- if not (get $.Values $section).replicas }}
    - Set {{ $section }}.replicas to a number. The only value for an autoscaler is apiServer.autoscaled.
  {{- end }}
{{- end }}

{{- /* The autoscaler and hibernation would keep triggering each other. */}}
{{- if and .Values.apiServer.autoscaled (include "pilothouse.hibernates" .) }}
  - An autoscaler would take each wake for load, and each new Pod wakes the control plane. Set
    apiServer.autoscaled to false, or remove hibernation.after.
{{- end }}
