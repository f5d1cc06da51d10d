{{/* Rejects changes that would damage a running cluster, before Helm applies any object (ADR 70).
     The processes enforce the settings record again, because a rollback and Argo CD run no `lookup`.
     No lookup changes the output. Each "Errors" template returns a YAML list, and its argument is the
     context unless noted. */}}

{{- define "pilothouse.changeErrors" -}}
{{- $running := include "pilothouse.runningSettings" . | fromJson -}}
{{- $record := include "pilothouse.settingsRecord" (dict "root" . "running" $running) | fromJson -}}
{{- include "pilothouse.renameErrors" . }}
{{- include "pilothouse.etcdChangeErrors" . }}
{{- include "pilothouse.scaleDownErrors" . }}
{{- include "pilothouse.implicitUpgradeErrors" . }}
{{- include "pilothouse.earlyRotationErrors" (dict "root" . "running" $running) }}
{{- with $record.apiServer }}
  {{- include "pilothouse.storedDataErrors" (dict "root" $ "recorded" .) }}
{{- end }}
{{- with $record.nodes }}
  {{- include "pilothouse.nodeChangeErrors" (dict "root" $ "recorded" . "running" $running) }}
{{- end }}
{{- include "pilothouse.clusterNameErrors" (dict "root" . "recorded" $record.cloudClusterName) }}
{{- end }}

{{/* One error, as an item of a YAML list. Argument: dict with key, from, to and reason. */}}
{{- define "pilothouse.changeError" -}}
{{- $text := "%s cannot change from %v to %v, because %s. Set %[1]s to %[2]v." }}
- {{ printf $text .key .from .to .reason | quote }}
{{- end }}

{{/* The data of one of the release's ConfigMaps, as JSON. Argument: list context suffix. */}}
{{- define "pilothouse.liveData" -}}
{{- $live := lookup "v1" "ConfigMap" (first .).Release.Namespace (include "pilothouse.name" .) -}}
{{ $live.data | default dict | toJson }}
{{- end }}

{{/* "true" or nothing. Argument: Pod. */}}
{{- define "pilothouse.isReady" -}}
{{- range dig "status" "conditions" list . -}}
  {{- if and (eq .type "Ready") (eq .status "True") }}true{{ end -}}
{{- end -}}
{{- end }}

{{/* The settings of one ready Pod per component, as JSON. `args` holds all arguments. Argument: context. */}}
{{- define "pilothouse.runningSettings" -}}
{{- $all := dict -}}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items -}}
  {{- $labels := $pod.metadata.labels | default dict -}}
  {{- $isReady := include "pilothouse.isReady" $pod -}}
  {{- $component := get $labels "app.kubernetes.io/component" -}}
  {{- $isOurs := eq (get $labels "app.kubernetes.io/instance") (include "pilothouse.release" $) -}}
  {{- range $container := and $isReady $isOurs $pod.spec.containers | default list -}}
    {{- if eq $container.name $component -}}
      {{- $settings := dict "args" $container.args -}}
      {{- range $container.args -}}
        {{- if hasPrefix "--set-json=" . -}}
          {{- $parts := splitn "=" 3 . -}}
          {{- $_ := merge $settings (printf "{%q: %s}" $parts._1 $parts._2 | fromJson) -}}
        {{- end -}}
      {{- end -}}
      {{- $_ := set $all $component $settings -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{ toJson $all }}
{{- end }}

{{/* The settings record as JSON, in the format of crates/supervisor/store. A release of an earlier
     version has none, so its ready Pods take its place. Argument: dict with root and running. */}}
{{- define "pilothouse.settingsRecord" -}}
{{- $stored := get (include "pilothouse.liveData" (list .root "settings-record") | fromJson) "settings.json" -}}
{{- $record := $stored | default "{}" | fromJson -}}
{{- if not $stored -}}
  {{- with get .running "kube-apiserver" -}}
    {{- $encryption := .apiServer.encryption -}}
    {{- $_ := set $record "apiServer" (dict
          "serviceSubnets" .network.serviceSubnets
          "etcdPrefix" (include "pilothouse.etcdPrefix" .args)
          "tokenIssuer" (first .apiServer.serviceAccountIssuers)
          "kms" (dict
            "name" $encryption.kms.name
            "resources" (without ($encryption.resources | default list) "secrets")
            "encrypts" (eq $encryption.kms.mode "Encrypt"))) -}}
  {{- end -}}
  {{- with get .running "cluster-bootstrap" -}}
    {{- $addresses := list ((.nodes).joinAddress | default .advertise.join.address) | compact -}}
    {{- $_ := set $record "nodes" (dict
          "dnsDomain" .network.dnsDomain
          "podSubnets" .network.podSubnets
          "addresses" ($addresses | default (include "pilothouse.loadBalancerAddresses" $.root | fromJsonArray))) -}}
  {{- end -}}
  {{- with get .running "cloud-controller-manager" -}}
    {{- $flag := include "pilothouse.flagValue" (list .args "cluster-name") -}}
    {{- $_ := set $record "cloudClusterName" ($flag | default .clusterName) -}}
  {{- end -}}
{{- end -}}
{{ toJson $record }}
{{- end }}

{{/* A new name would create an empty control plane and delete the old one. */}}
{{- define "pilothouse.renameErrors" -}}
{{- $name := include "pilothouse.release" . -}}
{{- /* All subcharts of a release share this map. */ -}}
{{- $claim := printf "pilothouse.io/%s" $name -}}
{{- if ne (get .Release $claim | default .Template.BasePath) .Template.BasePath }}
- {{ printf "Two subcharts would share the control plane %s. Give each its own nameOverride." $name | quote }}
{{- end -}}
{{- $_ := set .Release $claim .Template.BasePath -}}
{{- if and .Release.IsUpgrade (not (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-anchor" $name))) -}}
  {{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items -}}
    {{- $labels := .metadata.labels | default dict -}}
    {{- $isAnchor := eq (get $labels "app.kubernetes.io/component") "anchor" -}}
    {{- $isOfRelease := eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name -}}
    {{- $isOfAlias := regexMatch (printf `^%s-v?[0-9]+\.` $.Chart.Name) (get $labels "helm.sh/chart") -}}
    {{- if and $isAnchor $isOfRelease $isOfAlias -}}
      {{- include "pilothouse.changeError" (dict "key" "nameOverride" "to" $name
            "from" (get $labels "app.kubernetes.io/instance")
            "reason" "a new name is a new, empty control plane") -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* "external" or "own". Argument: context. */}}
{{- define "pilothouse.etcdMode" -}}
{{ (.Values.etcd.external).endpoints | empty | ternary "own" "external" }}
{{- end }}

{{- define "pilothouse.etcdChangeErrors" -}}
{{- $record := get (include "pilothouse.liveData" (list . "etcd-record") | fromJson) "record.json" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "pilothouse.name" (list . "etcd")) -}}
{{- $mode := get (include "pilothouse.liveData" (list . "etcd-mode-is-fixed") | fromJson) "value" -}}
{{- if $record -}}
  {{- $mode = hasKey (fromJson $record) "externalOwner" | ternary "external" "own" -}}
{{- else if and .Release.IsUpgrade $set -}}
  {{- $mode = "own" -}}
{{- end -}}
{{- $isChanged := ne $mode (include "pilothouse.etcdMode" .) -}}
{{- if and $isChanged (eq $mode "own") }}
- This release has its own etcd, and its data would not move. Remove etcd.external, or install a new release.
{{- else if and $isChanged (eq $mode "external") }}
- This release has its data in an external etcd. Set etcd.external again, or install a new release.
{{- else if and $record $set -}}
  {{- $wasAssigned := not (dig "spec" "template" "spec" "securityContext" "runAsUser" 0 $set) -}}
  {{- if ne $wasAssigned (not (empty .Values.platformAssignedIDs)) -}}
    {{- include "pilothouse.changeError" (dict "key" "platformAssignedIDs" "from" $wasAssigned "to" (not $wasAssigned)
          "reason" "another user ID cannot use etcd's data") -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Kubernetes kills the surplus Pods after their grace period, even if the others have no quorum. */}}
{{- define "pilothouse.scaleDownErrors" -}}
{{- $name := include "pilothouse.name" (list . "etcd") -}}
{{- $current := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) | int -}}
{{- $replicas := int .Values.etcd.replicas -}}
{{- if lt $replicas $current -}}
  {{- $unready := list -}}
  {{- range until $replicas -}}
    {{- $pod := printf "%s-%d" $name . -}}
    {{- if not (include "pilothouse.isReady" (lookup "v1" "Pod" $.Release.Namespace $pod)) -}}
      {{- $unready = append $unready $pod -}}
    {{- end -}}
  {{- end -}}
  {{- $hasData := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-record" $name) -}}
  {{- if and $hasData (gt (len $unready) (div $replicas 2)) -}}
    {{- include "pilothouse.changeError" (dict "key" "etcd.replicas" "from" $current "to" $replicas
          "reason" (printf "the remaining members have no quorum (not ready: %s)" (join ", " $unready))) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* A minor upgrade cannot be undone, so a default never starts one. */}}
{{- define "pilothouse.implicitUpgradeErrors" -}}
{{- $running := dict -}}
{{- if not (or .Values.kubernetesVersion .Values.emulatedVersion) -}}
  {{- $recorded := get (include "pilothouse.liveData" (list . "version-record") | fromJson) "kubernetes" -}}
  {{- $_ := set $running "kubernetesVersion" (regexFind `^[0-9]+\.[0-9]+\.[0-9]+` $recorded) -}}
{{- end -}}
{{- if not .Values.etcd.version -}}
  {{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "pilothouse.name" (list . "etcd")) -}}
  {{- range dig "spec" "template" "spec" "containers" list $set -}}
    {{- $_ := set $running "etcd.version" (regexFind `:v?3\.[0-9]+\.[0-9]+` .image | trimAll ":v") -}}
  {{- end -}}
{{- end -}}
{{- $defaults := dict
      "kubernetesVersion" (include "pilothouse.kubernetesVersion" .)
      "etcd.version" (include "pilothouse.etcdVersion" .) -}}
{{- $text := "%s is not set, and its default %s would upgrade this cluster from %s, which cannot be undone." -}}
{{- range $key, $version := $running -}}
  {{- $default := get $defaults $key -}}
  {{- if and $version (lt (semver $version).Minor (semver $default).Minor) }}
- {{ printf "%s Set %s to the version that you want." (printf $text $key $default $version) $key | quote }}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* An old API server would write the objects back unencrypted, and the rotation would still succeed.
     Argument: dict with root and running. */}}
{{- define "pilothouse.earlyRotationErrors" -}}
{{- $values := .root.Values -}}
{{- $number := int $values.certificateAuthority.rotation.encryptionKey -}}
{{- $runningNumber := dig "certificate-authority" "certificateAuthority" "rotation" "encryptionKey" $number .running -}}
{{- $resources := $values.apiServer.encryption.resources | default list -}}
{{- $encryption := dig "kube-apiserver" "apiServer" "encryption" $values.apiServer.encryption .running -}}
{{- $isChanged := or
      (ne (toJson $resources) (toJson ($encryption.resources | default list)))
      (ne $values.apiServer.encryption.kms.mode $encryption.kms.mode) -}}
{{- if and $isChanged (gt $number (int $runningNumber)) }}
- >-
  The old API servers could rewrite objects with their old settings during this rotation. Change
  apiServer.encryption first, run `pilothouse wait`, and then increase certificateAuthority.rotation.encryptionKey.
{{- end -}}
{{- end }}

{{/* The value of --etcd-prefix, as the settings record holds it. Argument: list of arguments. */}}
{{- define "pilothouse.etcdPrefix" -}}
/{{ include "pilothouse.flagValue" (list . "etcd-prefix") | default "registry" | trimAll "/" }}
{{- end }}

{{/* Argument: dict with root and recorded, which is the part `apiServer` of the settings record. */}}
{{- define "pilothouse.storedDataErrors" -}}
{{- $api := .root.Values.apiServer -}}
{{- $subnets := .root.Values.network.serviceSubnets -}}
{{- $keepsSubnets := ge (len $subnets) (len .recorded.serviceSubnets) -}}
{{- range $index, $used := .recorded.serviceSubnets -}}
  {{- $keepsSubnets = and $keepsSubnets
        (include "pilothouse.contains" (list $used (index $subnets $index)))
        (include "pilothouse.contains" (list (index $subnets $index) $used)) -}}
{{- end -}}
{{- if not $keepsSubnets -}}
  {{- include "pilothouse.changeError" (dict "key" "network.serviceSubnets"
        "from" (toJson .recorded.serviceSubnets) "to" (toJson $subnets)
        "reason" "Services have addresses in these ranges") -}}
{{- end -}}
{{- $prefix := include "pilothouse.etcdPrefix" $api.extraArgs -}}
{{- if ne $prefix .recorded.etcdPrefix -}}
  {{- include "pilothouse.changeError" (dict "key" "--etcd-prefix in apiServer.extraArgs"
        "from" .recorded.etcdPrefix "to" $prefix "reason" "all objects are stored there") -}}
{{- end -}}
{{- if not (has .recorded.tokenIssuer $api.serviceAccountIssuers) }}
- >-
  apiServer.serviceAccountIssuers cannot drop {{ .recorded.tokenIssuer }}, because the tokens of all Pods name
  that issuer. Keep it in the list. To replace it, put the new issuer first, and remove the old one a day later.
{{- end -}}
{{- if (.recorded.kms).encrypts -}}
  {{- $kms := .recorded.kms -}}
  {{- $canRead := and (ne $api.encryption.kms.mode "Disabled") (eq $api.encryption.kms.name $kms.name) -}}
  {{- range $kms.resources -}}
    {{- $canRead = and $canRead (has . ($api.encryption.resources | default list)) -}}
  {{- end -}}
  {{- if not $canRead }}
- >-
  apiServer.encryption could not decrypt the objects that the KMS plugin {{ $kms.name }} encrypted. Set kms.name to
  {{ $kms.name }}, resources to {{ toJson $kms.resources }} and kms.mode to DecryptOnly. Then rotate the encryption
  key before you change them.
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Argument: dict with root, running and recorded, which is the part `nodes` of the settings record. */}}
{{- define "pilothouse.nodeChangeErrors" -}}
{{- $network := .root.Values.network -}}
{{- if ne $network.dnsDomain .recorded.dnsDomain -}}
  {{- include "pilothouse.changeError" (dict "key" "network.dnsDomain" "from" .recorded.dnsDomain
        "to" $network.dnsDomain "reason" "the nodes give that domain to their Pods") -}}
{{- end -}}
{{- $used := .recorded.podSubnets | default list -}}
{{- with $subnets := $network.podSubnets -}}
  {{- $containsAll := ge (len $subnets) (len $used) -}}
  {{- range $index, $range := $used -}}
    {{- $containsAll = and $containsAll (include "pilothouse.contains" (list (index $subnets $index) $range)) -}}
  {{- end -}}
  {{- if not $containsAll }}
- >-
  network.podSubnets cannot change to {{ toJson $subnets }}, because the nodes have Pod CIDRs in {{ toJson $used }}.
  Set it to ranges that contain those, in that order.
  {{- end -}}
{{- end -}}
{{- range $address := .recorded.addresses -}}
  {{- if not (include "pilothouse.servesAddress" (dict "root" $.root "running" $.running "address" $address)) }}
- >-
  Nodes reach the API at {{ $address }}, which these values do not serve. Append that address to
  apiServer.externalAddresses, or keep its load balancer, until the nodes have moved. See "Change the address" in
  docs/how-to/expose-the-api.md.
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Each HOST:PORT of the API's existing load balancer, as JSON. Argument: context. */}}
{{- define "pilothouse.loadBalancerAddresses" -}}
{{- $service := lookup "v1" "Service" .Release.Namespace (include "pilothouse.name" (list . "kube-apiserver")) -}}
{{- $addresses := list -}}
{{- range dig "status" "loadBalancer" "ingress" list $service -}}
  {{- range $host := list .ip .hostname | compact -}}
    {{- $host = contains ":" $host | ternary (printf "[%s]" $host) $host -}}
    {{- $addresses = append $addresses (printf "%s:%d" $host (int (first $service.spec.ports).port)) -}}
  {{- end -}}
{{- end -}}
{{ toJson $addresses }}
{{- end }}

{{/* "true" if the values still lead a HOST:PORT to the API servers.
     Argument: dict with root, running and address. */}}
{{- define "pilothouse.servesAddress" -}}
{{- $api := .root.Values.apiServer -}}
{{- $port := printf ":%d" (int $api.service.port) -}}
{{- $served := include "pilothouse.externalAddresses" .root | fromYamlArray -}}
{{- $served = append $served .root.Values.nodes.joinAddress -}}
{{- $served = append $served (print (include "pilothouse.host" (list .root "kube-apiserver")) $port) -}}
{{- $host := include "pilothouse.externalHost" .address -}}
{{- /* Any address that no value names came from the load balancer. Even if the load balancer has lost
       it or does not exist now, these values are not the cause. */ -}}
{{- $configured := dig "cluster-bootstrap" "advertise" "reservedNames" list .running | join " " | lower | splitList " " -}}
{{- if and (eq $api.service.type "LoadBalancer") (hasSuffix $port .address) -}}
  {{- $served = concat $served (include "pilothouse.loadBalancerAddresses" .root | fromJsonArray) -}}
  {{- if not (has $host $configured) }}{{ $served = append $served .address }}{{ end -}}
{{- end -}}
{{- $names := list $host (regexReplaceAll `^[^.]*` $host "*") -}}
{{- $isServed := has .address (join " " $served | lower | splitList " ") -}}
{{- /* A name in certSANs has no route. */ -}}
{{- if not (include "pilothouse.isRouted" .root) -}}
  {{- range $api.certSANs -}}
    {{- $isServed = or $isServed (has (lower .) $names) -}}
  {{- end -}}
{{- end -}}
{{- if $isServed }}true{{ end -}}
{{- end }}
