{{/* The settings of cluster-bootstrap, as YAML. Argument: context. */}}
{{- define "pilothouse.settings.cluster-bootstrap" }}
{{- $release := include "pilothouse.release" . }}
{{- $cloud := .Values.cloudControllerManager }}
{{- $nodes := omit (deepCopy .Values.nodes) "delayCARotation" }}
{{- include "pilothouse.removeEmpty" $nodes }}
nodes: {{ toJson $nodes }}
addons: {{ include "pilothouse.settings.addons" . }}
acceptedChanges: {{ include "pilothouse.acceptedChanges" (dict "root" . "kinds" (list "forget-nodes")) }}
clusterName: {{ include "pilothouse.clusterName" . | quote }}
manifests: {{ .Values.manifests | default list | toJson }}
management:
  release: {{ quote $release }}
kubeconfigs: {{ include "pilothouse.kubeconfigs" . }}
{{- if .Values.clusterAPI.enabled }}
clusterAPI: {enabled: true}
{{- end }}
network:
  serviceSubnets: {{ toJson .Values.network.serviceSubnets }}
  podSubnets: {{ .Values.network.podSubnets | default list | toJson }}
  dnsDomain: {{ toJson .Values.network.dnsDomain }}
apiServer:
  anonymousIssuerDiscovery: {{ toJson .Values.apiServer.anonymousIssuerDiscovery }}
  listConcurrencyShares: {{ toJson .Values.apiServer.listConcurrencyShares }}
  externalAddresses: {{ include "pilothouse.externalAddresses" . | fromYamlArray | toJson }}
  encryption: {resources: {{ .Values.apiServer.encryption.resources | default list | toJson }}}
{{- if $cloud.enabled }}
cloudControllerManager:
  enabled: true
  serviceAccounts: {{ $cloud.serviceAccounts | default list | toJson }}
  {{- /* The settings record holds the name that the provider really uses. */}}
  {{- with include "pilothouse.flagValue" (dict "args" $cloud.extraArgs "flag" "cluster-name") }}
  extraArgs: [{{ printf "--cluster-name=%s" . | quote }}]
  {{- end }}
{{- end }}
advertise:
  {{- include "pilothouse.settings.advertise" . | nindent 2 }}
peers:
  kube-apiserver:
    {{- include "pilothouse.internalApiServer" . | nindent 4 }}
    {{- if not (include "pilothouse.hibernates" .) }}
    {{- /* A re-encryption asks the supervisors for the room in etcd. Hibernation sets this key too. */}}
    service: {{ $release }}-kube-apiserver-addresses.{{ .Release.Namespace }}.svc
    {{- end }}
state:
  versionRecord: {object: {{ $release }}-version-record}
  settingsRecord: {object: {{ $release }}-settings-record}
{{- end }}

{{/* The section `addons` as JSON, with complete image repositories. cluster-bootstrap chooses the default
     tags, because kubernetesVersion is ahead of the API servers during an upgrade. Argument: context. */}}
{{- define "pilothouse.settings.addons" }}
  {{- $addons := deepCopy .Values.addons }}
  {{- $globalSecrets := include "pilothouse.secretNames" (.Values.global).imagePullSecrets | fromYamlArray }}
  {{- $_ := set $addons "imagePullSecrets" ($addons.imagePullSecrets | default $globalSecrets) }}
  {{- include "pilothouse.removeEmpty" $addons }}
  {{- /* The proxy's addresses are in the section `advertise`. */}}
  {{- $proxy := omit ($addons.apiServerProxy | default dict) "externalAddress" "nodeAddress" }}
  {{- $_ := set $addons "apiServerProxy" $proxy }}

  {{- $registry := .Values.images.kubernetes }}
  {{- $defaultRepositories := dict
        "apiServerProxy" "docker.io/library/haproxy"
        "coreDNS" (printf "%s/coredns/coredns" $registry)
        "kubeProxy" (printf "%s/kube-proxy" $registry)
        "konnectivityAgent" (printf "%s/kas-network-proxy/proxy-agent" $registry) }}
  {{- range $key, $defaultRepository := $defaultRepositories }}
    {{- $addon := get $addons $key }}
    {{- $image := $addon.image | default dict }}
    {{- $repository := $image.repository | default $defaultRepository }}
    {{- $mirrored := include "pilothouse.mirroredRepository" (dict "root" $ "repository" $repository) }}
    {{- $_ := set $addon "image" (set $image "repository" $mirrored) }}

    {{- /* Only an explicit null keeps cluster-bootstrap from adding a default that the user removed. */}}
    {{- $resources := $addon.resources | default dict }}
    {{- range $kind := list "requests" "limits" }}
      {{- $amounts := index $resources $kind }}
      {{- if $amounts }}
        {{- $amounts = mergeOverwrite (dict "cpu" nil "memory" nil) $amounts }}
      {{- end }}
      {{- $_ := set $resources $kind $amounts }}
    {{- end }}
    {{- $_ := set $addon "resources" $resources }}
  {{- end }}

  {{- if not (include "pilothouse.nodeProxyAddress" .) }}
    {{- $_ := unset $addons "apiServerProxy" }}
  {{- end }}
  {{- toJson $addons }}
{{- end }}

{{/* The section `advertise` as YAML: how nodes and Pods reach the control plane. Argument: context. */}}
{{- define "pilothouse.settings.advertise" }}
{{- $release := include "pilothouse.release" . }}
{{- $api := .Values.apiServer }}
{{- $externalAddresses := include "pilothouse.externalAddresses" . | fromYamlArray }}
{{- $proxyAddress := include "pilothouse.nodeProxyAddress" . }}
{{- if $proxyAddress }}
apiServerProxy: {address: {{ quote $proxyAddress }}, nodeAddress: {{ include "pilothouse.nodeProxyIP" . | quote }}}
{{- end }}

{{- if include "pilothouse.isRouted" . }}
  {{- /* Each HOST:PORT at which the router leads to a certificate of the cluster CA. */}}
  {{- $routes := list $proxyAddress }}
  {{- if include "pilothouse.konnectivityIsRouted" . }}
    {{- $routes = append $routes (include "pilothouse.konnectivityAddress" .) }}
  {{- end }}
  {{- if not (include "pilothouse.flagValue" (dict "args" $api.extraArgs "flag" "tls-sni-cert-key")) }}
    {{- range $address := $externalAddresses }}
      {{- if not (include "pilothouse.hostOf" $address | include "pilothouse.isIP") }}
        {{- $routes = append $routes $address }}
      {{- end }}
    {{- end }}
  {{- end }}
routes: {{ compact $routes | toJson }}
{{- end }}

{{- $reservedNames := $api.certSANs | default list }}
{{- range $service := list (printf "%s-kube-apiserver" $release) (printf "%s-konnectivity" $release) }}
  {{- $reservedNames = concat $reservedNames (list $service (printf "%s.%s" $service $.Release.Namespace)) }}
{{- end }}
{{- range $address := $externalAddresses }}
  {{- $reservedNames = append $reservedNames (include "pilothouse.hostOf" $address) }}
{{- end }}
reservedNames: {{ toJson $reservedNames }}
endpoints: {{ include "pilothouse.advertisedEndpoints" . }}
join:
  {{- if $externalAddresses }}
  address: {{ first $externalAddresses | quote }}
  {{- else if not (include "pilothouse.hasApiLoadBalancer" .) }}
  address: {{ $release }}-kube-apiserver.{{ .Release.Namespace }}.svc:{{ $api.service.port }}
  {{- end }}
  {{- if include "pilothouse.hasApiLoadBalancer" . }}
  service: {{ $release }}-kube-apiserver
  {{- end }}
{{- if .Values.konnectivity.enabled }}
konnectivity: {{ include "pilothouse.advertisedKonnectivity" . }}
{{- end }}
{{- end }}

{{/* The endpoints of the hosted cluster's `kubernetes` Service, as JSON. Argument: context. */}}
{{- define "pilothouse.advertisedEndpoints" }}
  {{- $addresses := list }}
  {{- if .Values.apiServer.endpointAddresses }}
    {{- $addresses = include "pilothouse.endpointAddresses" . | fromYamlArray }}
  {{- else if include "pilothouse.nodeProxyAddress" . }}
    {{- $addresses = list (printf "[%s]:6443" (include "pilothouse.nodeProxyIP" .)) }}
  {{- else if not (include "pilothouse.isRouted" .) }}
    {{- $addresses = include "pilothouse.externalAddresses" . | fromYamlArray }}
  {{- end }}

  {{- /* Loopback addresses are only useful for port forwarding. */}}
  {{- $ips := list }}
  {{- $names := list }}
  {{- range $address := $addresses }}
    {{- $host := include "pilothouse.hostOf" $address }}
    {{- $endpoint := dict "host" $host "port" (regexFind "[0-9]+$" $address) }}
    {{- if not (include "pilothouse.isLoopback" $host) }}
      {{- if include "pilothouse.isIP" $host }}
        {{- $ips = append $ips $endpoint }}
      {{- else }}
        {{- $names = append $names $endpoint }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- /* IPs take precedence over host names. Without either, the chart's own Service is used. */}}
  {{- $service := printf "%s-kube-apiserver" (include "pilothouse.release" .) }}
  {{- with $endpoints := $ips | default $names }}
    {{- /* All endpoints share one port, so entries whose port differs from the first are skipped. */}}
    {{- $port := (first $endpoints).port }}
    {{- $hosts := list }}
    {{- range $endpoints }}
      {{- if eq .port $port }}
        {{- $hosts = append $hosts .host }}
      {{- end }}
    {{- end }}
    {{- $key := empty $ips | ternary "names" "addresses" }}
    {{- $settings := dict $key $hosts "port" (atoi $port) }}
    {{- /* A DNS record is usually made from the load balancer's address, after the install. */}}
    {{- if and (empty $ips) (include "pilothouse.hasApiLoadBalancer" $) }}
      {{- $_ := set $settings "service" $service }}
    {{- end }}
    {{- toJson $settings }}
  {{- else }}
    {{- dict "service" $service "port" .Values.apiServer.service.port | toJson }}
  {{- end }}
{{- end }}
