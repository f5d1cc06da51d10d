{{- /* `helm test` connects through the Service with the admin kubeconfig. It waits for the API
       server, writes and reads an object, and checks that controllers and schedulers act. Checking
       their leases would not be enough, because a dead leader still holds its lease.
       Each step is an init container, because the kubectl image has no shell. The main container
       then requires the verdict of `pilothouse status` to be healthy (ADR 71). */}}
{{- $name := include "pilothouse.name" (list $ "test") }}
{{- $image := include "pilothouse.kubernetesImage" (list $ .Values.test.image "kubectl") }}
{{- $deadline := include "pilothouse.seconds" .Values.test.timeout }}
{{- $stepSeconds := include "pilothouse.seconds" .Values.test.stepTimeout }}
{{- $timeout := printf "--timeout=%ss" $stepSeconds }}
{{- $requestTimeout := printf "--request-timeout=%ss" $stepSeconds }}
{{- $testNamespace := printf "pilothouse-test-%s" (include "pilothouse.release" .) }}
{{- $steps := list
      (list "check-readyz" (list "get" "--raw=/readyz" $requestTimeout))
      (list "write-object" (list "apply" "--server-side" "--force-conflicts" "--filename=/objects/objects.json" $requestTimeout))
      (list "read-object" (list "wait" "configmap/written" "--namespace" $testNamespace (printf "--for=jsonpath={.data.by}=%s" $name) $timeout))
      (list "check-controllers" (list "wait" "serviceaccount/default" "--namespace" $testNamespace "--for=create" $timeout))
      (list "create-pod" (list "apply" "--server-side" "--force-conflicts" "--filename=/objects/pod.json" $requestTimeout))
      (list "check-scheduler" (list "wait" "pod/unschedulable" "--namespace" $testNamespace "--for=condition=PodScheduled=False" $timeout))
      (list "clean-up" (list "delete" "namespace" $testNamespace $timeout))
}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilothouse.metadata" (list $ "test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  {{- $namespace := dict "apiVersion" "v1" "kind" "Namespace" "metadata" (dict "name" $testNamespace) }}
  {{- $written := dict "apiVersion" "v1" "kind" "ConfigMap" "metadata" (dict "name" "written" "namespace" $testNamespace) "data" (dict "by" $name) }}
  {{- /* No node matches this Pod, so it never runs. Only a scheduler sets PodScheduled=False. */}}
  {{- $container := dict "name" "none" "image" "none" }}
  {{- $spec := dict "nodeSelector" (dict "kubernetes.io/hostname" $testNamespace) "containers" (list $container) }}
  {{- $pod := dict "apiVersion" "v1" "kind" "Pod" "metadata" (dict "name" "unschedulable" "namespace" $testNamespace) "spec" $spec }}
  pod.json: {{ $pod | toJson | quote }}
  objects.json: {{ dict "apiVersion" "v1" "kind" "List" "items" (list $namespace $written) | toJson | quote }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- $metadata := include "pilothouse.metadata" (list $ "test") | fromYaml }}
  {{- $_ := set $metadata "annotations" (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded") }}
  {{- include "pilothouse.withPodValues" (list $metadata .Values.pods) | nindent 2 }}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: {{ $deadline }}
  serviceAccountName: {{ $name }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- include "pilothouse.podIdentity" (list $ 10008 true) | nindent 4 }}
    seccompProfile: {type: RuntimeDefault}
  {{- with include "pilothouse.imagePullSecrets" $ }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- with include "pilothouse.scheduling" (list .Values.pods list) | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  initContainers:
    {{- /* kubectl does not retry failed connections, so the kubelet does the waiting: it starts the
           next container only after this sidecar's startup probe has succeeded. The probe also
           waits for cluster-bootstrap to grant the admin its permissions. `kubectl proxy` only
           keeps the sidecar running, and rejects all requests. */}}
    - name: wait-for-api
      {{- include "pilothouse.testContainer" (list $ $image (list "proxy" "--reject-paths=.*")) | nindent 6 }}
      restartPolicy: Always
      startupProbe:
        exec:
          command:
            - kubectl
            {{- include "pilothouse.testArguments" (list $ (list "auth" "can-i" "*" "*" "--request-timeout=5s")) | nindent 12 }}
        periodSeconds: 2
        timeoutSeconds: 15
        {{- /* Never reached: activeDeadlineSeconds fails the Pod first. */}}
        failureThreshold: {{ $deadline }}
    {{- range $steps }}
    - name: {{ first . }}
      {{- include "pilothouse.testContainer" (list $ $image (last .)) | nindent 6 }}
    {{- end }}
  containers:
    - name: check-conditions
      {{- $bootstrap := list $ .Values.clusterBootstrap.image "cluster-bootstrap" }}
      image: {{ include "pilothouse.pilothouseImage" $bootstrap | quote }}
      imagePullPolicy: {{ .Values.images.pullPolicy }}
      command: [/cluster-bootstrap]
      args: [check-release, {{ include "pilothouse.release" . | quote }}, --timeout={{ $stepSeconds }}s]
      resources:
        {{- toYaml .Values.test.resources | nindent 8 }}
      {{- include "pilothouse.containerSecurity" "" | nindent 6 }}
      volumeMounts:
        - {name: management, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  volumes:
    {{- include "pilothouse.managementVolume" . | nindent 4 }}
    {{- /* The kubelet does not start the Pod until this Secret exists. */}}
    - name: kubeconfig
      secret: {secretName: {{ include "pilothouse.name" (list $ "kubeconfig") }}, defaultMode: 0440}
    - name: objects
      configMap: {name: {{ $name }}}
    - name: cache
      emptyDir: {sizeLimit: 16Mi}
{{- /* kubectl arguments that connect to the in-cluster address, even if the kubeconfig has an
       external one. Argument: list context arguments. */}}
{{- define "pilothouse.testArguments" -}}
- --kubeconfig=/kubeconfig/value
- --server={{ include "pilothouse.apiServerURL" (first .) }}
{{- range last . }}
- {{ . | quote }}
{{- end }}
{{- end }}
{{- /* A container that runs kubectl. Argument: list context image arguments. */}}
{{- define "pilothouse.testContainer" -}}
{{- $root := index . 0 -}}
image: {{ index . 1 | quote }}
imagePullPolicy: {{ $root.Values.images.pullPolicy }}
args:
  {{- include "pilothouse.testArguments" (list $root (index . 2)) | nindent 2 }}
env:
  - {name: KUBECACHEDIR, value: /cache}
  {{- /* kubectl connects only to the API servers, even if the platform injects HTTPS_PROXY. */}}
  - {name: NO_PROXY, value: "*"}
resources:
  {{- toYaml $root.Values.test.resources | nindent 2 }}
{{ include "pilothouse.containerSecurity" "" }}
volumeMounts:
  - {name: kubeconfig, mountPath: /kubeconfig, readOnly: true}
  - {name: objects, mountPath: /objects, readOnly: true}
  - {name: cache, mountPath: /cache}
{{- end }}
