{{/* The settings with which cluster-bootstrap lets nodes join. */}}

{{/* `reservedNames` and `join` of the section `advertise`, as YAML. Argument: context. */}}
{{- define "pilothouse.joinSettings" -}}
{{- $api := .Values.apiServer -}}
{{- $external := include "pilothouse.externalAddresses" . | fromYamlArray -}}
{{- $reserved := $api.certSANs | default list -}}
{{- range list "kube-apiserver" "konnectivity" -}}
{{- $service := include "pilothouse.name" (list $ .) -}}
{{- $reserved = concat $reserved (list $service (printf "%s.%s" $service $.Release.Namespace)) -}}
{{- end -}}
{{- range $external -}}
{{- $reserved = append $reserved (include "pilothouse.externalHost" .) -}}
{{- end -}}
reservedNames: {{ toJson $reserved }}
join:
  {{- if $external }}
  address: {{ first $external | quote }}
  {{- else if ne $api.service.type "LoadBalancer" }}
  address: {{ include "pilothouse.host" (list . "kube-apiserver") }}:{{ $api.service.port }}
  {{- end }}
  {{- if eq $api.service.type "LoadBalancer" }}
  service: {{ include "pilothouse.name" (list . "kube-apiserver") }}
  {{- end }}
{{- end }}

{{/* The sections `nodes` and `addons` as YAML, with complete image repositories. cluster-bootstrap
     chooses the default tags, because kubernetesVersion is ahead of the API servers during an
     upgrade. Argument: context. */}}
{{- define "pilothouse.nodeSettings" -}}
{{- $addons := deepCopy .Values.addons -}}
{{- $global := include "pilothouse.secretNames" (.Values.global).imagePullSecrets | fromYamlArray -}}
{{- $_ := set $addons "imagePullSecrets" ($addons.imagePullSecrets | default $global) -}}
{{- $settings := dict "nodes" (omit (deepCopy .Values.nodes) "delayCARotation") "addons" $addons -}}
{{- include "pilothouse.removeEmpty" $settings -}}
{{- $proxy := omit ($addons.apiServerProxy | default dict) "externalAddress" "nodeAddress" -}}
{{- $_ := set $addons "apiServerProxy" (merge $proxy (dict "image" (dict "repository" "docker.io/library/haproxy"))) -}}
{{- range $key, $name := dict "apiServerProxy" "haproxy" "coreDNS" "coredns/coredns" "kubeProxy" "kube-proxy" "konnectivityAgent" "kas-network-proxy/proxy-agent" -}}
{{- $addon := get $addons $key -}}
{{- $image := $addon.image | default dict -}}
{{- $tagged := include "pilothouse.kubernetesImage" (list $ (dict "repository" $image.repository "tag" "-") $name) -}}
{{- $_ := set $addon "image" (set $image "repository" (trimSuffix ":-" $tagged)) -}}
{{- /* Only an explicit null keeps cluster-bootstrap from adding a default that the user removed. */ -}}
{{- $resources := $addon.resources | default dict -}}
{{- range list "requests" "limits" -}}
{{- $given := index $resources . -}}
{{- $_ := set $resources . (and $given (mergeOverwrite (dict "cpu" nil "memory" nil) $given)) -}}
{{- end -}}
{{- $_ := set $addon "resources" $resources -}}
{{- end -}}
{{- if not (include "pilothouse.nodeProxyAddress" .) }}{{ $_ := unset $addons "apiServerProxy" }}{{ end -}}
nodes: {{ toJson $settings.nodes }}
addons: {{ toJson $addons }}
{{- end }}
