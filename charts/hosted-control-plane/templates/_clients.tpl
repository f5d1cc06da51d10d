{{/* Cluster API, and the clients that have a scoped kubeconfig. */}}

{{/* `kubeconfigs` as JSON, without the entries that are null. Argument: context. */}}
{{- define "pilothouse.kubeconfigs" -}}
{{- $clients := dict -}}
{{- range $name, $grants := .Values.kubeconfigs -}}
{{- if kindIs "slice" $grants }}{{ $_ := set $clients $name $grants }}{{ end -}}
{{- end -}}
{{ toJson $clients }}
{{- end }}

{{/* The suffixes of their Secrets, as a YAML list. Argument: context. */}}
{{- define "pilothouse.kubeconfigSecrets" -}}
{{- range $name, $_ := include "pilothouse.kubeconfigs" . | fromJson }}
- {{ printf "kubeconfig-%s" $name | quote }}
{{- end }}
{{- end }}

{{/* cluster-bootstrap's RBAC rules with `clusterAPI.enabled`. Argument: context. */}}
{{- define "pilothouse.clusterAPIRules" -}}
{{- $name := include "pilothouse.release" . | quote -}}
- {apiGroups: [controlplane.pilothouse.io], resources: [pilothousecontrolplanes], resourceNames: [{{ $name }}], verbs: [get, watch, patch]}
- {apiGroups: [controlplane.pilothouse.io], resources: [pilothousecontrolplanes/status], resourceNames: [{{ $name }}], verbs: [patch]}
- {apiGroups: [cluster.x-k8s.io], resources: [clusters], resourceNames: [{{ $name }}], verbs: [get, watch]}
{{- end }}

{{/* Errors in `clusterAPI`, as a YAML list. Argument: context. */}}
{{- define "pilothouse.clusterAPIErrors" -}}
{{- if .Values.clusterAPI.enabled -}}
{{- $kind := "controlplane.pilothouse.io/v1alpha1/PilothouseControlPlane" -}}
{{- if not (.Capabilities.APIVersions.Has $kind) }}
- The management cluster does not serve PilothouseControlPlane. Ask its administrator to apply the chart's cluster-api-crd.yaml, or set clusterAPI.enabled to false. With `helm template`, pass --api-versions={{ $kind }}.
{{- end }}
{{- if (.Values.hibernation).after }}
- Cluster API stays connected, so the control plane would never sleep. Remove hibernation.after, or set clusterAPI.enabled to false.
{{- end }}
{{- if eq (toString .Values.import.secretName) (include "pilothouse.name" (list . "ca")) }}
- Cluster API reads Secret {{ .Values.import.secretName }}, which must not hold the CA key. Rename that Secret, and set import.secretName to the new name.
{{- end }}
{{- end }}
{{- end }}
