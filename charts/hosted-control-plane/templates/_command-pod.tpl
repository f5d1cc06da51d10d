{{/* The Pod template of a Job that runs a subcommand of cluster-bootstrap. Argument: dict with root, name (of
     the container, and the end of the ServiceAccount's), label (the component) and args. */}}
{{- define "pilothouse.commandPod" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $labels := include "pilothouse.podLabels" (dict "root" $root "name" .label) | fromYaml }}
{{- $labels = merge $labels ($values.pods.labels | default dict) ($values.commonLabels | default dict) }}
{{- /* The Job would never finish with a sidecar that keeps running. */}}
{{- $podValues := set (deepCopy $values.pods) "excludeFromServiceMesh" true -}}
metadata:
  {{- include "pilothouse.withPodValues" (dict "metadata" (dict "labels" $labels) "pod" $podValues) | nindent 2 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "pilothouse.release" $root }}-{{ .name }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- include "pilothouse.commonPodSpec" (dict
        "root" $root "pod" $values.pods "uid" 10008 "volumeGroup" true "tolerations" list) | nindent 2 }}
  containers:
    - name: {{ .name }}
      {{- $image := dict "root" $root "image" $values.clusterBootstrap.image "name" "cluster-bootstrap" }}
      image: {{ include "pilothouse.pilothouseImage" $image | quote }}
      imagePullPolicy: {{ $values.images.pullPolicy }}
      command: [/cluster-bootstrap]
      args:
        {{- toYaml .args | nindent 8 }}
      resources:
        {{- include "pilothouse.resources" $values.test.resources | nindent 8 }}
      {{- include "pilothouse.containerSecurity" "" | nindent 6 }}
      volumeMounts:
        - {name: management, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  volumes:
    {{- include "pilothouse.managementVolume" $root | nindent 4 }}
{{- end }}
