{{/* Errors in the versions to run, and in the registry of their images. */}}
{{- $kubernetes := include "pilothouse.kubernetesVersion" . }}
{{- if include "pilothouse.untestedKubernetes" . }}
  {{- if not .Values.allowUntestedKubernetes }}
    - Pilothouse has not been tested with Kubernetes {{ $kubernetes }}. Set kubernetesVersion to 1.35.x, 1.36.x,
      1.37.x or 1.38.x, or set allowUntestedKubernetes to true.
  {{- end }}
{{- else if not (regexMatch `^1\.(35|36|37|38)\.` $kubernetes) }}
  - Kubernetes {{ $kubernetes }} is not supported. Set kubernetesVersion to 1.35.x, 1.36.x, 1.37.x or 1.38.x.
{{- end }}

{{- with $emulated := .Values.emulatedVersion }}
  {{- $distance := sub (semver $kubernetes).Minor (semver $emulated).Minor }}
  {{- if or (semverCompare "<1.35.0-0" $emulated) (ne $distance 1) }}
    - Kubernetes {{ $kubernetes }} cannot emulate {{ $emulated }}, only the previous minor version from 1.35 on.
      To roll back or to finish an upgrade, remove emulatedVersion.
  {{- end }}
{{- end }}

{{- $etcd := include "pilothouse.etcdVersion" . }}
{{- if not (regexMatch `^3\.(6|7)\.` $etcd) }}
  - etcd {{ $etcd }} is not supported. Set etcd.version to 3.6.x or 3.7.x.
{{- end }}

{{- if and .Values.konnectivity.enabled (semverCompare "<0.36.0" .Values.konnectivity.version) }}
  - konnectivity {{ .Values.konnectivity.version }} is not supported.
    Set konnectivity.version to 0.36.0 or newer.
{{- end }}

{{- /* All checks read the version values, so an image must not replace them. The API server's supervisor
       also compares its binary with kubernetesVersion. */}}
{{- $declared := dict
      "etcd" (list "etcd.version" $etcd)
      "apiServer" (list "kubernetesVersion" $kubernetes)
      "controllerManager" (list "kubernetesVersion" $kubernetes)
      "scheduler" (list "kubernetesVersion" $kubernetes)
      "konnectivity" (list "konnectivity.version" .Values.konnectivity.version) }}
{{- range $section, $keyAndVersion := $declared }}
  {{- $version := last $keyAndVersion }}
  {{- $image := (get $.Values $section).image | default dict }}
  {{- $pattern := printf `^v?%d\.[0-9]+\.[0-9]+` (semver $version).Major }}
  {{- if eq (first $keyAndVersion) "kubernetesVersion" }}
    {{- $pattern = print $pattern `(-(alpha|beta|rc)\.[0-9]+)?` }}
  {{- end }}
  {{- $tagged := regexFind $pattern ($image.tag | default "") | trimPrefix "v" }}
  {{- if and $tagged (ne $tagged $version) }}
    - {{ $section }}.image.tag has the version {{ $tagged }}, but {{ first $keyAndVersion }} is {{ $version }}. Set
      both to the same version.
  {{- else if and (eq $section "etcd") (or $image.tag $image.digest) (not (or $tagged $.Values.etcd.version)) }}
    - etcd.image does not show which version it has. Set etcd.version to the version in that image.
  {{- end }}
{{- end }}
