{{/* Shutdown timing. Every template here returns a number of seconds. */}}

{{/* Time that an API server keeps serving after SIGTERM. kube-proxy notices a deleted Pod within
     1 to 2 s. Load balancers run their own health checks, commonly three at 10 s intervals.
     Argument: context. */}}
{{- define "pilothouse.apiServerShutdownDelay" -}}
{{- $default := eq .Values.apiServer.service.type "ClusterIP" | ternary "15s" "30s" -}}
{{ include "pilothouse.seconds" (.Values.apiServer.shutdown.delay | default $default) }}
{{- end }}

{{/* Longest time that an API server needs to shut down. Argument: context. It is the sum of:
     - the shutdown delay
     - the longer of kube-apiserver's request timeout (60 s) and the watch grace period
     - 5 s to flush and exit, after which the supervisor kills it, and 5 s for the kill */}}
{{- define "pilothouse.apiServerShutdownTime" -}}
{{- $watches := include "pilothouse.seconds" .Values.apiServer.shutdown.watchGracePeriod -}}
{{ add (include "pilothouse.apiServerShutdownDelay" .) (max 60 $watches) 10 }}
{{- end }}

{{- define "pilothouse.apiServerGracePeriod" -}}
{{ .Values.apiServer.terminationGracePeriodSeconds | default (include "pilothouse.apiServerShutdownTime" .) | int }}
{{- end }}

{{/* etcd needs 7 s to close client streams and 7 s to transfer leadership. The timeout is about
     twice that. */}}
{{- define "pilothouse.etcdShutdownTimeout" -}}25{{- end }}

{{/* Longest time that a member may delay its shutdown to protect quorum. It is the grace period,
     minus the shutdown timeout, minus 10 s to confirm the shutdown with a peer and exit.
     Argument: context. */}}
{{- define "pilothouse.etcdMaxShutdownDelay" -}}
{{ sub (int .Values.etcd.terminationGracePeriodSeconds) (add (include "pilothouse.etcdShutdownTimeout" .) 10) }}
{{- end }}

{{/* The grace period of a controller is the sum of:
     - 8 s in which a leader keeps running, so that the other replicas of its revision exit first
     - 15 s: the controller exits within 1 s, and its supervisor tries to release the lease for 12 s
     - 5 s in case the controller has to be killed
     - 10 s for a busy node */}}
{{- define "pilothouse.controllerLeaderShutdownDelay" -}}8{{- end }}
{{- define "pilothouse.controllerShutdownTimeout" -}}15{{- end }}
{{- define "pilothouse.controllerGracePeriod" -}}38{{- end }}
