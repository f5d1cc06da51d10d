{{- /* `helm test` connects through the Service with the admin kubeconfig. It waits for the API
       server, writes and reads an object, and checks that controllers and schedulers act. Checking
       their leases would not be enough, because a dead leader still holds its lease.
       Each step is an init container, because the kubectl image has no shell. The main container
       then requires the verdict of `pilothouse status` to be healthy
       (docs/design/supervisors.md#problems-and-conditions). */}}
{{- $release := include "pilothouse.release" . }}
{{- $name := printf "%s-test" $release }}
{{- $deadline := include "pilothouse.seconds" .Values.test.timeout }}
{{- $stepSeconds := include "pilothouse.seconds" .Values.test.stepTimeout }}
{{- $timeout := printf "--timeout=%ss" $stepSeconds }}
{{- $requestTimeout := printf "--request-timeout=%ss" $stepSeconds }}
{{- /* While an APIService is unavailable, a deleted namespace stays Terminating. Each run therefore has
       its own namespace, and does not wait for the deletion. The label also finds those of failed runs. */}}
{{- $testNamespace := "pilothouse-test-$(POD_UID)" }}
{{- $label := printf "pilothouse.io/helm-test=%s" $release }}
{{- $isUnschedulable := "--for=condition=PodScheduled=False" }}
{{- $steps := list
      (dict "name" "check-readyz"
        "args" (list "get" "--raw=/readyz" $requestTimeout))
      (dict "name" "create-namespace"
        "args" (list "create" "namespace" $testNamespace $requestTimeout))
      (dict "name" "label-namespace"
        "args" (list "label" "namespace" $testNamespace $label $requestTimeout))
      (dict "name" "check-controllers"
        "args" (list "wait" "serviceaccount/default" "--namespace" $testNamespace "--for=create" $timeout))
      (dict "name" "create-pod"
        "args" (list "apply" "--server-side" "--namespace" $testNamespace "--filename=/objects/pod.json" $requestTimeout))
      (dict "name" "check-scheduler"
        "args" (list "wait" "pod/unschedulable" "--namespace" $testNamespace $isUnschedulable $timeout))
      (dict "name" "clean-up"
        "args" (list "delete" "namespace" "--selector" $label "--wait=false" $requestTimeout)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  {{- /* No node matches this Pod, so it never runs. Only a scheduler sets PodScheduled=False. */}}
  {{- $container := dict "name" "none" "image" "none" }}
  {{- $spec := dict "nodeSelector" (dict "kubernetes.io/hostname" "pilothouse-test-no-node") "containers" (list $container) }}
  {{- $pod := dict
        "apiVersion" "v1" "kind" "Pod"
        "metadata" (dict "name" "unschedulable")
        "spec" $spec }}
  pod.json: {{ $pod | toJson | quote }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- $metadata := include "pilothouse.metadata" (dict "root" $ "name" "test" "custom" .Values.pods) | fromYaml }}
  {{- $_ := set $metadata "annotations" (dict
        "helm.sh/hook" "test"
        "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded") }}
  {{- include "pilothouse.withPodValues" (dict "metadata" $metadata "pod" .Values.pods) | nindent 2 }}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: {{ $deadline }}
  serviceAccountName: {{ $name }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- include "pilothouse.commonPodSpec" (dict
        "root" $ "pod" .Values.pods "uid" 10008 "volumeGroup" true "tolerations" list) | nindent 2 }}
  {{- /* Flux can roll back an upgrade whose test fails. A paused release passes once its Pods have stopped. */}}
  {{- if not .Values.paused }}
  initContainers:
    {{- /* kubectl does not retry failed connections, so the kubelet does the waiting: it starts the
           next container only after this sidecar's startup probe has succeeded. The probe also
           waits for cluster-bootstrap to grant the admin its permissions. `kubectl proxy` only
           keeps the sidecar running, and rejects all requests. */}}
    - name: wait-for-api
      {{- include "pilothouse.kubectlContainer" (dict "root" $ "args" (list "proxy" "--reject-paths=.*")) | nindent 6 }}
      restartPolicy: Always
      startupProbe:
        exec:
          command:
            - kubectl
            - --kubeconfig=/kubeconfig/value
            - --server={{ include "pilothouse.apiServerURL" . }}
            - "auth"
            - "can-i"
            - "*"
            - "*"
            - "--request-timeout=5s"
        periodSeconds: 2
        timeoutSeconds: 15
        {{- /* Never reached: activeDeadlineSeconds fails the Pod first. */}}
        failureThreshold: {{ $deadline }}
    {{- range $steps }}
    - name: {{ .name }}
      {{- include "pilothouse.kubectlContainer" (dict "root" $ "args" .args) | nindent 6 }}
    {{- end }}
  {{- end }}
  containers:
    - name: check-conditions
      {{- $image := dict "root" $ "image" .Values.clusterBootstrap.image "name" "cluster-bootstrap" }}
      image: {{ include "pilothouse.pilothouseImage" $image | quote }}
      imagePullPolicy: {{ .Values.images.pullPolicy }}
      command: [/cluster-bootstrap]
      args: [check-release, {{ $release | quote }}, --timeout={{ not .Values.paused | ternary $stepSeconds $deadline }}s]
      resources:
        {{- include "pilothouse.resources" .Values.test.resources | nindent 8 }}
      {{- include "pilothouse.containerSecurity" "" | nindent 6 }}
      volumeMounts:
        - {name: management, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  volumes:
    {{- include "pilothouse.managementVolume" . | nindent 4 }}
    {{- if not .Values.paused }}
    {{- /* The kubelet does not start the Pod until this Secret exists. */}}
    - name: kubeconfig
      secret: {secretName: {{ $release }}-kubeconfig, defaultMode: 0440}
    {{- end }}
    - name: objects
      configMap: {name: {{ $name }}}
    - name: cache
      emptyDir: {sizeLimit: 16Mi}

{{- /* A container that runs kubectl, without its name. It connects to the in-cluster address, even if
       the kubeconfig has an external one. Argument: dict with root and args. */}}
{{- define "pilothouse.kubectlContainer" -}}
{{- $root := .root }}
{{- $image := dict "root" $root "image" $root.Values.test.image "name" "kubectl" -}}
image: {{ include "pilothouse.kubernetesImage" $image | quote }}
imagePullPolicy: {{ $root.Values.images.pullPolicy }}
args:
  - --kubeconfig=/kubeconfig/value
  - --server={{ include "pilothouse.apiServerURL" $root }}
  {{- range .args }}
  - {{ . | quote }}
  {{- end }}
env:
  - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
  - {name: KUBECACHEDIR, value: /cache}
  {{- /* kubectl connects only to the API servers, even if the platform injects HTTPS_PROXY. */}}
  - {name: NO_PROXY, value: "*"}
resources:
  {{- include "pilothouse.resources" $root.Values.test.resources | nindent 2 }}
{{ include "pilothouse.containerSecurity" "" }}
volumeMounts:
  - {name: kubeconfig, mountPath: /kubeconfig, readOnly: true}
  - {name: objects, mountPath: /objects, readOnly: true}
  - {name: cache, mountPath: /cache}
{{- end }}
