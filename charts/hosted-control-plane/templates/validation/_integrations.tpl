{{/* Errors in `clusterAPI` and `cloudControllerManager`. */}}

{{- if .Values.clusterAPI.enabled }}
  {{- /* The chart does not install the CRD, which needs a cluster administrator. */}}
  {{- $kind := "controlplane.pilothouse.io/v1alpha1/PilothouseControlPlane" }}
  {{- if not (.Capabilities.APIVersions.Has $kind) }}
    - The management cluster does not serve PilothouseControlPlane. Ask its administrator to apply the chart's
      cluster-api-crd.yaml, or set clusterAPI.enabled to false. With `helm template`, pass
      --api-versions={{ $kind }}.
  {{- end }}

  {{- /* A control plane sleeps only while it has no clients. */}}
  {{- if include "pilothouse.hibernates" . }}
    - Cluster API stays connected, so the control plane would never sleep. Remove hibernation.after, or set
      clusterAPI.enabled to false.
  {{- end }}

  {{- /* Cluster API finds this Secret by its name, so the imported keys need another name. */}}
  {{- $caSecret := printf "%s-ca" (include "pilothouse.release" .) }}
  {{- $importsFromCASecret := eq (toString .Values.import.secretName) $caSecret }}
  {{- if $importsFromCASecret }}
    - Cluster API reads Secret {{ $caSecret }}, which must not hold the CA key. Rename that Secret, and set
      import.secretName to the new name.
  {{- end }}
{{- end }}

{{- /* Each cloud provider has its own program, so the chart has no default. */}}
{{- $cloud := .Values.cloudControllerManager }}
{{- if $cloud.enabled }}
  {{- $hasImage := and $cloud.image.repository (or $cloud.image.tag $cloud.image.digest) }}
  {{- if not (and $hasImage $cloud.command) }}
    - The cloud controller manager needs an image and a command. Set cloudControllerManager.image.repository,
      its tag or digest, and cloudControllerManager.command.
  {{- end }}
{{- end }}
