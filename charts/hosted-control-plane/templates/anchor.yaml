{{- /* This empty ConfigMap owns the runtime objects that an uninstall must delete. Kubernetes
       garbage-collects them when Helm deletes it. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "anchor") | nindent 2 }}
  annotations:
    {{- /* It may own the keys and volumes, so it must stay as long as etcd's StatefulSet does. */}}
    argocd.argoproj.io/sync-options: Prune=false
    pilothouse.io/keeps-state: {{ quote .Values.keepStateOnUninstall }}
    {{- if or .Values.apiServer.tlsRoute.enabled .Values.podMonitor.enabled .Values.prometheusRule.enabled .Values.extraObjects }}
    {{- /* An Application ignores the lists of custom resources. This makes Argo CD sync a change of those. */}}
    pilothouse.io/values-revision: {{ include "pilothouse.revision" . | quote }}
    {{- end }}
    {{- if .Values.apiServer.tlsRoute.enabled }}
    {{- /* validation/_losses.tpl reads TLSRoutes only if the release has some. The role `admin` cannot
           read them, and a forbidden lookup would fail every upgrade. */}}
    pilothouse.io/has-tls-routes: "true"
    {{- end }}
