{{/* Errors in the versions to run, and in the images that must have these versions. */}}
{{- $kubernetes := include "pilothouse.kubernetesVersion" . }}
{{- $etcd := include "pilothouse.etcdVersion" . }}
{{- $konnectivity := .Values.konnectivity }}

{{- /* A newer Kubernetes may work, so the operator can allow it. An older one is always rejected. */}}
{{- $isTested := regexMatch `^1\.(35|36|37|38)\.` $kubernetes }}
{{- $isNewer := include "pilothouse.untestedKubernetes" . }}
{{- if and $isNewer (not .Values.allowUntestedKubernetes) }}
  - Pilothouse has not been tested with Kubernetes {{ $kubernetes }}. Set kubernetesVersion to 1.35.x, 1.36.x,
    1.37.x or 1.38.x, or set allowUntestedKubernetes to true.
{{- else if not (or $isTested $isNewer) }}
  - Kubernetes {{ $kubernetes }} is not supported. Set kubernetesVersion to 1.35.x, 1.36.x, 1.37.x or 1.38.x.
{{- end }}

{{- /* Emulation exists for a rollback, which needs only the previous minor version
       (docs/design/settings.md#emulation). */}}
{{- with $emulated := .Values.emulatedVersion }}
  {{- $isPreviousMinor := eq (sub (semver $kubernetes).Minor (semver $emulated).Minor) 1 }}
  {{- $isTooOld := semverCompare "<1.35.0-0" $emulated }}
  {{- if or $isTooOld (not $isPreviousMinor) }}
    - Kubernetes {{ $kubernetes }} cannot emulate {{ $emulated }}, only the previous minor version from 1.35 on.
      To roll back or to finish an upgrade, remove emulatedVersion.
  {{- end }}
{{- end }}

{{- /* The supervisors depend on the flags and the behavior of these versions. */}}
{{- $isEtcdSupported := regexMatch `^3\.(6|7)\.` $etcd }}
{{- if not $isEtcdSupported }}
  - etcd {{ $etcd }} is not supported. Set etcd.version to 3.6.x or 3.7.x.
{{- end }}

{{- $isKonnectivityTooOld := and $konnectivity.enabled (semverCompare "<0.36.0" $konnectivity.version) }}
{{- if $isKonnectivityTooOld }}
  - konnectivity {{ $konnectivity.version }} is not supported.
    Set konnectivity.version to 0.36.0 or newer.
{{- end }}

{{- /* All checks read the version values, so an image must not replace them. The API server's supervisor
       also compares its binary with kubernetesVersion. */}}
{{- range $declared := list
      (dict "section" "apiServer" "key" "kubernetesVersion" "version" $kubernetes)
      (dict "section" "controllerManager" "key" "kubernetesVersion" "version" $kubernetes)
      (dict "section" "etcd" "key" "etcd.version" "version" $etcd)
      (dict "section" "konnectivity" "key" "konnectivity.version" "version" $konnectivity.version)
      (dict "section" "scheduler" "key" "kubernetesVersion" "version" $kubernetes) }}
  {{- include "pilothouse.validate.imageVersion" (set $declared "root" $) }}
{{- end }}

{{/* The error for an image that may have another version than the values declare. Argument: dict with
     root, section, key (of the version) and version. */}}
{{- define "pilothouse.validate.imageVersion" }}
  {{- $image := (get .root.Values .section).image | default dict }}

  {{- /* A tag can have any suffix. Only Kubernetes' pre-releases count as part of the version. */}}
  {{- $pattern := printf `^v?%d\.[0-9]+\.[0-9]+` (semver .version).Major }}
  {{- if eq .key "kubernetesVersion" }}
    {{- $pattern = print $pattern `(-(alpha|beta|rc)\.[0-9]+)?` }}
  {{- end }}
  {{- $tagged := regexFind $pattern ($image.tag | default "") | trimPrefix "v" }}

  {{- $contradictsVersion := and $tagged (ne $tagged .version) }}
  {{- $pinsEtcdImage := and (eq .section "etcd") (or $image.tag $image.digest) }}
  {{- $isEtcdVersionKnown := or $tagged .root.Values.etcd.version }}
  {{- if $contradictsVersion }}
    - {{ .section }}.image.tag has the version {{ $tagged }}, but {{ .key }} is {{ .version }}. Set
      both to the same version.
  {{- else if and $pinsEtcdImage (not $isEtcdVersionKnown) }}
    - etcd.image does not show which version it has. Set etcd.version to the version in that image.
  {{- end }}
{{- end }}
