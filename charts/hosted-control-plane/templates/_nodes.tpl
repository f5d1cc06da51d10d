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

{{/* The errors in a field of a kubelet or kube-proxy configuration, as a YAML list. Arguments: the
     value, its type from node-configuration-types.json, its key, and whether unknown fields are allowed. */}}
{{- define "pilothouse.fieldTypeErrors" -}}
{{- $value := index . 0 }}{{ $type := index . 1 }}{{ $key := index . 2 }}{{ $allowUnknown := index . 3 -}}
{{- if or (kindIs "invalid" $value) (eq (toString $type) "any") -}}
{{- else if not $type -}}
{{- if not $allowUnknown }}
- {{ printf "%s is an unknown field. Correct its spelling, or set allowUntestedKubernetes." $key | quote }}
{{- end -}}
{{- else if and (kindIs "map" $type) (kindIs "map" $value) -}}
{{- range $name, $field := $value -}}
{{- include "pilothouse.fieldTypeErrors" (list $field (get $type $name | default (get $type "*")) (printf "%s.%s" $key $name) $allowUnknown) -}}
{{- end -}}
{{- else if and (kindIs "slice" $type) (kindIs "slice" $value) -}}
{{- range $item := $value -}}
{{- include "pilothouse.fieldTypeErrors" (list $item (first $type) $key $allowUnknown) -}}
{{- end -}}
{{- else -}}
{{- $rule := ternary $type (kindOf $type) (kindIs "string" $type) | get (dict
      "map" (list `^\{` "a map")
      "slice" (list `^\[` "a list")
      "string" (list `^"` "a string, and put a number in quotes")
      "boolean" (list `^(true|false)$` "true or false")
      "integer" (list `^-?[0-9]+$` "a whole number")
      "number" (list `^-?[0-9]` "a number")
      "duration" (list `^"(0|([0-9]*\.?[0-9]+(ns|us|ms|s|m|h))+)"$` "a duration such as 1h30m")) -}}
{{- if not (regexMatch (first $rule) (toJson $value)) }}
- {{ printf "%s has the wrong type. Use %s." $key (last $rule) | quote }}
{{- end -}}
{{- end -}}
{{- end }}
