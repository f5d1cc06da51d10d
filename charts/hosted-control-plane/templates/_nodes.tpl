{{/* The flags with which cluster-bootstrap lets nodes join. */}}

{{/* Argument: context. */}}
{{- define "pilothouse.nodeArguments" -}}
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
- --cluster-name={{ include "pilothouse.release" . }}
- --cluster-domain={{ .Values.network.dnsDomain }}
- --version-record-config-map={{ include "pilothouse.name" (list . "version-record") }}
{{- include "pilothouse.repeated" (list "--service-subnet" .Values.network.serviceSubnets) }}
{{- include "pilothouse.repeated" (list "--pod-subnet" .Values.network.podSubnets) }}
{{- include "pilothouse.repeated" (list "--reserved-name" $reserved) }}
{{- if $external }}
- {{ printf "--join-address=%s" (first $external) | quote }}
{{- else if ne $api.service.type "LoadBalancer" }}
- --join-address={{ include "pilothouse.host" (list . "kube-apiserver") }}:{{ $api.service.port }}
{{- end }}
{{- if eq $api.service.type "LoadBalancer" }}
- --join-service={{ include "pilothouse.name" (list . "kube-apiserver") }}
{{- end }}
{{- /* The kubelet would expand $(NAME) in an argument, for example in a Corefile. */}}
- {{ printf "--node-settings=%s" (include "pilothouse.nodeSettings" .) | replace "$" "\\u0024" | quote }}
{{- end }}

{{/* The values `nodes` and `addons` as JSON, with complete image repositories. Argument: context. */}}
{{- define "pilothouse.nodeSettings" -}}
{{- $nodes := .Values.nodes -}}
{{- $serving := $nodes.servingCertificates -}}
{{- $addons := .Values.addons -}}
{{- $dns := include "pilothouse.addon" (list . $addons.coreDNS "coredns/coredns") | fromJson -}}
{{- $proxy := include "pilothouse.addon" (list . $addons.kubeProxy "kube-proxy") | fromJson -}}
{{- $_ := set $dns "replicas" $addons.coreDNS.replicas -}}
{{- $_ := set $dns "corefile" $addons.coreDNS.corefile -}}
{{- $_ := set $proxy "configuration" ($addons.kubeProxy.configuration | default dict) -}}
{{- dict
      "nodes" (dict
        "joinAddress" $nodes.joinAddress
        "kubeletConfiguration" ($nodes.kubeletConfiguration | default dict)
        "servingCertificates" (dict
          "approve" $serving.approve
          "allowedCIDRs" ($serving.allowedCIDRs | default list)
          "allowedDNSSuffixes" ($serving.allowedDNSSuffixes | default list)))
      "addons" (dict
        "imagePullSecrets" ($addons.imagePullSecrets | default (include "pilothouse.secretNames" (.Values.global).imagePullSecrets | fromYamlArray))
        "coreDNS" $dns
        "kubeProxy" $proxy
        "konnectivityAgent" (include "pilothouse.addon" (list . $addons.konnectivityAgent "kas-network-proxy/proxy-agent") | fromJson))
    | toJson -}}
{{- end }}

{{/* The settings that all add-ons have, as JSON. cluster-bootstrap chooses the default tag, because
     kubernetesVersion is ahead of the API servers during an upgrade.
     Argument: list context values image-name. */}}
{{- define "pilothouse.addon" -}}
{{- $values := index . 1 -}}
{{- $given := mergeOverwrite (dict "repository" "" "tag" "" "digest" "") ($values.image | default dict) -}}
{{- $tagged := include "pilothouse.kubernetesImage" (list (first .) (dict "repository" $given.repository "tag" "-") (last .)) -}}
{{- $image := set $given "repository" (trimSuffix ":-" $tagged) -}}
{{- dict "enabled" $values.enabled "image" $image "resources" ($values.resources | default dict) | toJson -}}
{{- end }}
