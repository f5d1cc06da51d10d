{{/* Versions and image references. An `image` argument is a section of the values with repository, tag
     and digest. */}}

{{/* The Kubernetes version to run. The default is not in values.yaml, so that the chart can tell a
     version that you chose from a missing one. Argument: context.
     CHANGELOG-1.37.md of Kubernetes 1.37.3 lists the images of 1.37.2, with kubectl and kube-proxy. */}}
{{- define "pilothouse.kubernetesVersion" }}
  {{- .Values.kubernetesVersion | default "1.37.2" }}
{{- end }}

{{/* The etcd version to run. Its default is here for the same reason. Argument: context.
     No Kubernetes release names etcd:3.7.5-0 yet (docs/design/management-cluster.md#portable-defaults). */}}
{{- define "pilothouse.etcdVersion" }}
  {{- .Values.etcd.version | default "3.7.5" }}
{{- end }}

{{/* "true" if the Kubernetes version is newer than the tested ones, or nothing. Argument: context. */}}
{{- define "pilothouse.untestedKubernetes" }}
  {{- if semverCompare ">=1.39.0-0 <2.0.0-0" (include "pilothouse.kubernetesVersion" .) }}true{{ end }}
{{- end }}

{{/* A repository after `global.imageRegistry` has replaced its registry host. The host is the first path
     element if that has a dot or a port or is localhost. Argument: dict with root and repository. */}}
{{- define "pilothouse.mirroredRepository" }}
  {{- with $mirror := (.root.Values.global).imageRegistry }}
    {{- $path := regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $.repository "" }}
    {{- trimSuffix "/" $mirror }}/{{ $path }}
  {{- else }}
    {{- .repository }}
  {{- end }}
{{- end }}

{{/* An image reference. A digest takes precedence over a tag.
     Argument: dict with root, image, defaultRepository and defaultTag. */}}
{{- define "pilothouse.image" }}
  {{- $image := .image | default dict }}
  {{- $repository := $image.repository | default .defaultRepository }}
  {{- $mirrored := include "pilothouse.mirroredRepository" (dict "root" .root "repository" $repository) }}
  {{- if $image.digest }}
    {{- $mirrored }}@{{ $image.digest }}
  {{- else }}
    {{- $mirrored }}:{{ $image.tag | default .defaultTag }}
  {{- end }}
{{- end }}

{{/* The reference of a Pilothouse image. A released chart has the digests of its images in digests.json.
     They apply unless the values name another image. Argument: dict with root, image and name. */}}
{{- define "pilothouse.pilothouseImage" }}
  {{- $image := .image | default dict }}
  {{- if not (or $image.repository $image.tag $image.digest) }}
    {{- $digests := .root.Files.Get "digests.json" | default "{}" | fromJson }}
    {{- $image = dict "digest" (get $digests .name) }}
  {{- end }}
  {{- include "pilothouse.image" (dict
        "root" .root
        "image" $image
        "defaultRepository" (printf "%s/%s" .root.Values.images.pilothouse .name)
        "defaultTag" .root.Chart.AppVersion) }}
{{- end }}

{{/* The reference of an image in the Kubernetes registry. Argument: dict with root, image, name and
     optionally defaultTag, which is otherwise the Kubernetes version. */}}
{{- define "pilothouse.kubernetesImage" }}
  {{- $kubernetesTag := printf "v%s" (include "pilothouse.kubernetesVersion" .root) }}
  {{- include "pilothouse.image" (dict
        "root" .root
        "image" .image
        "defaultRepository" (printf "%s/%s" .root.Values.images.kubernetes .name)
        "defaultTag" (.defaultTag | default $kubernetesTag)) }}
{{- end }}

{{/* The names in a list of pull Secrets, as a YAML list. Charts disagree on whether the global list
     has names or objects, so both are accepted. Argument: list. */}}
{{- define "pilothouse.secretNames" }}
  {{- $names := list }}
  {{- range $secret := . }}
    {{- if kindIs "map" $secret }}
      {{- $names = append $names $secret.name }}
    {{- else }}
      {{- $names = append $names $secret }}
    {{- end }}
  {{- end }}
  {{- uniq $names | toYaml }}
{{- end }}
