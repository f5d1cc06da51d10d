{{/* Image references. */}}

{{/* An image reference. A digest takes precedence over a tag. `global.imageRegistry` replaces the
     registry host, which is the first path element if that has a dot or a port or is localhost.
     Argument: list context values default-repository default-tag. */}}
{{- define "pilothouse.mirroredImage" -}}
{{- $values := index . 1 -}}
{{- $repository := $values.repository | default (index . 2) -}}
{{- with ((first .).Values.global).imageRegistry -}}
{{- $path := regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "" -}}
{{- $repository = printf "%s/%s" (trimSuffix "/" .) $path -}}
{{- end -}}
{{- if $values.digest -}}
{{ $repository }}@{{ $values.digest }}
{{- else -}}
{{ $repository }}:{{ $values.tag | default (index . 3) }}
{{- end }}
{{- end }}

{{/* A Pilothouse image. A released chart has the digests of its images in digests.json. They apply
     unless the values name another image. Argument: list context values name. */}}
{{- define "pilothouse.pilothouseImage" -}}
{{- $root := index . 0 -}}
{{- $values := index . 1 | default dict -}}
{{- if not (or $values.repository $values.tag $values.digest) -}}
{{- $values = dict "digest" (get ($root.Files.Get "digests.json" | default "{}" | fromJson) (index . 2)) -}}
{{- end -}}
{{ include "pilothouse.mirroredImage" (list $root $values (printf "%s/%s" $root.Values.images.pilothouse (index . 2)) $root.Chart.AppVersion) }}
{{- end }}

{{/* The versions to run. The defaults are not in values.yaml, so that the chart can tell a version that
     you chose from a missing one. Argument: context. */}}
{{- define "pilothouse.kubernetesVersion" -}}
{{ .Values.kubernetesVersion | default "1.37.2" }}
{{- end }}

{{- define "pilothouse.etcdVersion" -}}
{{ .Values.etcd.version | default "3.7.3" }}
{{- end }}

{{/* An upstream Kubernetes image. Argument: list context values name. */}}
{{- define "pilothouse.kubernetesImage" -}}
{{- $root := index . 0 -}}
{{ include "pilothouse.mirroredImage" (list $root (index . 1) (printf "%s/%s" $root.Values.images.kubernetes (index . 2)) (printf "v%s" (include "pilothouse.kubernetesVersion" $root))) }}
{{- end }}

{{/* The names in a list of pull Secrets, as a YAML list. Charts disagree on whether the global list
     has names or objects, so both are accepted. Argument: list. */}}
{{- define "pilothouse.secretNames" -}}
{{- $names := list -}}
{{- range . -}}
{{- if kindIs "map" . -}}
{{- $names = append $names .name -}}
{{- else -}}
{{- $names = append $names . -}}
{{- end -}}
{{- end -}}
{{ uniq $names | toYaml }}
{{- end }}

{{/* The `imagePullSecrets` field of a Pod spec, if needed. Argument: context. */}}
{{- define "pilothouse.imagePullSecrets" -}}
{{- $secrets := concat ((.Values.global).imagePullSecrets | default list) (.Values.images.pullSecrets | default list) -}}
{{- with include "pilothouse.secretNames" $secrets | fromYamlArray -}}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}
