{{- /* The only member keeps its Pod until this Job has run the new template
       (docs/design/etcd.md#preflight). */}}
{{- with include "pilothouse.preflightSuffix" . }}
{{- $component := dict "root" $ "name" "etcd-preflight" }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" $component.name "suffix" .) | nindent 2 }}
spec:
  {{- /* The Job never gives up. A failed Job would delete the Pod that has the error, and the cause can
         be outside the values. */}}
  backoffLimit: 2147483647
  template:
    {{- include "pilothouse.preflightPod" $ | nindent 4 }}
---
{{ include "pilothouse.networkPolicy" (set $component "metricsPorts" (list 8686)) }}
{{- end }}
