{{/* Shutdown timing. Every template here takes the context and returns a number of seconds. */}}

{{/* Time that an API server keeps serving after SIGTERM. kube-proxy notices a deleted Pod within
     1 to 2 s, and 8 s allow for a busy node. An external address adds a router that has to notice it too.
     Load balancers run their own health checks, commonly three at 10 s intervals. */}}
{{- define "pilothouse.apiServerShutdownDelay" }}
  {{- $inCluster := empty .Values.apiServer.externalAddresses | ternary "8s" "15s" }}
  {{- $default := eq .Values.apiServer.service.type "ClusterIP" | ternary $inCluster "30s" }}
  {{- include "pilothouse.seconds" (.Values.apiServer.shutdown.delay | default $default) }}
{{- end }}

{{/* Longest time that an API server needs to shut down. It is the sum of:
     - the shutdown delay
     - the longer of kube-apiserver's request timeout (60 s) and the watch grace period
     - 5 s to flush and exit, after which the supervisor kills it, and 5 s for the kill */}}
{{- define "pilothouse.apiServerShutdownTime" }}
  {{- $delay := include "pilothouse.apiServerShutdownDelay" . }}
  {{- $watches := include "pilothouse.seconds" .Values.apiServer.shutdown.watchGracePeriod }}
  {{- add $delay (max 60 $watches) 10 }}
{{- end }}

{{/* The grace period of a controller. "pilothouse.settings.leaderElected" sets the first two parts:
     - 8 s in which a leader keeps running, so that the other replicas of its revision exit first
     - 15 s: the controller exits within 1 s, and its supervisor tries to release the lease for 12 s
     - 5 s in case the controller has to be killed
     - 10 s for a busy node */}}
{{- define "pilothouse.controllerGracePeriod" }}38{{ end }}
