{{/* Helpers that several templates of etcd share. */}}

{{/* The port of etcd's plain HTTP metrics, or 0. Argument: context. */}}
{{- define "pilothouse.etcdMetricsPort" }}
  {{- if kindIs "invalid" .Values.etcd.metricsPort }}
    {{- .Values.podMonitor.enabled | ternary 2382 0 }}
  {{- else }}
    {{- int .Values.etcd.metricsPort }}
  {{- end }}
{{- end }}

{{/* "true" if etcd gets address hints through its hosts file, or nothing. The file is mounted with `subPath`, which
     Kata Containers does not support. The name of a runtime class does not tell the runtime, so every class
     turns the file off (docs/design/management-cluster.md#address-hints). Argument: context. */}}
{{- define "pilothouse.etcdHasHostsFile" }}
  {{- $pod := include "pilothouse.podValues" (dict "root" . "values" .Values.etcd) | fromJson }}
  {{- if not $pod.runtimeClassName }}true{{ end }}
{{- end }}

{{/* The entry of acceptedChanges that allows new volumes with the size and the class of etcd.storage.
     Argument: context. */}}
{{- define "pilothouse.storageConsent" }}
  {{- list "replace-volumes" .Values.etcd.storage.className .Values.etcd.storage.size | compact | join "/" }}
{{- end }}

{{/* "true" if acceptedChanges has that entry, or nothing. Argument: context. */}}
{{- define "pilothouse.replacesVolumes" }}
  {{- include "pilothouse.isAccepted" (dict "root" . "entry" (include "pilothouse.storageConsent" .)) }}
{{- end }}

{{/* The end of the preflight Job's name, or nothing if the release has no such Job. A Job's template is
     immutable, so the name has its hash. Argument: context. */}}
{{- define "pilothouse.preflightSuffix" }}
  {{- $etcd := .Values.etcd }}
  {{- $isNeverUpdated := or (include "pilothouse.hasExternalEtcd" .) .Values.paused }}
  {{- if and $etcd.preflight (eq (int $etcd.replicas) 1) (not $isNeverUpdated) -}}
    etcd-preflight-{{ include "pilothouse.preflightPod" . | sha256sum | trunc 8 }}
  {{- end }}
{{- end }}

{{/* The Pod template of that Job, as YAML. It is the member's template with an empty data volume, and no
     Service or budget selects it. It restores nothing and mounts no token. Argument: context. */}}
{{- define "pilothouse.preflightPod" }}
  {{- $values := set (omit .Values "restore") "restore" (dict "url" "") }}
  {{- $pod := include "pilothouse.etcdPod" (set (omit . "Values") "Values" $values) | fromYaml }}
  {{- $_ := set $pod.metadata.labels "app.kubernetes.io/component" "etcd-preflight" }}
  {{- /* The Job would never finish with a sidecar that keeps running. */}}
  {{- $noMesh := dict "metadata" (dict "labels" dict) "pod" (dict "excludeFromServiceMesh" true) }}
  {{- $_ := mergeOverwrite $pod.metadata (include "pilothouse.withPodValues" $noMesh | fromYaml) }}
  {{- $_ := set $pod.spec "restartPolicy" "OnFailure" }}
  {{- /* etcd allocates two log files of 64 MB. */}}
  {{- $data := dict "name" "data" "emptyDir" (dict "sizeLimit" "256Mi") }}
  {{- $_ := set $pod.spec "volumes" (append $pod.spec.volumes $data) }}
  {{- $container := omit (first $pod.spec.containers) "ports" }}
  {{- $mounts := list }}
  {{- range $mount := $container.volumeMounts }}
    {{- if not (has $mount.name (list "caller" "management")) }}
      {{- $mounts = append $mounts $mount }}
    {{- end }}
  {{- end }}
  {{- $_ := set $container "volumeMounts" $mounts }}
  {{- /* Admission policies often require probes. The command ends before this delay. */}}
  {{- $probe := dict "tcpSocket" (dict "port" 8686) "initialDelaySeconds" 300 }}
  {{- $_ := set $container "livenessProbe" $probe }}
  {{- $_ := set $container "readinessProbe" $probe }}
  {{- $command := list "preflight" "--version-file=/dev/termination-log" }}
  {{- $_ := set $container "args" (concat $command (rest $container.args)) }}
  {{- $_ := set $pod.spec "containers" (list $container) }}
  {{- toYaml $pod }}
{{- end }}
