{{- /* This empty ConfigMap owns the runtime objects that an uninstall must delete. Kubernetes
       garbage-collects them when Helm deletes it. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (list $ "anchor") | nindent 2 }}
