{{/* Reads the folder sizes/, which has a file of values for each size. */}}

{{/* The values of each size as JSON, by its name. Argument: context. */}}
{{- define "fleet.sizes" }}
  {{- $sizes := dict }}
  {{- range $path, $_ := .Files.Glob "sizes/*.yaml" }}
    {{- $values := dict }}
    {{- range $text := regexSplit (include "fleet.documentMarker" "") ($.Files.Get $path) -1 }}
      {{- $document := fromYaml $text }}
      {{- with $document.Error }}
        {{- fail (printf "%s is not a map in valid YAML and UTF-8: %s." $path .) }}
      {{- end }}
      {{- $values = mergeOverwrite $values ($document | default dict) }}
    {{- end }}

    {{- /* These are merged by rules of their own, and say nothing about a size. */}}
    {{- with pick $values "acceptedChanges" "extraObjects" }}
      {{- fail (printf "%s must not have %s. Move that to values.yaml." $path (keys . | sortAlpha | join " or ")) }}
    {{- end }}
    {{- include "fleet.checkText" (dict "path" $path "key" "values" "value" $values) }}
    {{- $_ := set $sizes (base $path | trimSuffix ".yaml") (toJson $values) }}
  {{- end }}
  {{- toJson $sizes }}
{{- end }}

{{/* The values of a tenant's size, as JSON. Argument: dict with root, sizes and tenant. */}}
{{- define "fleet.valuesOfSize" }}
  {{- $isOwn := hasKey .tenant "size" }}
  {{- $name := $isOwn | ternary .tenant.size (.root.Values.size | default "") }}
  {{- if and (not $isOwn) (not $name) }}
    {{- "{}" }}
  {{- else if hasKey .sizes (toString $name) }}
    {{- $size := get .sizes (toString $name) | fromJson }}
    {{- include "fleet.keepSharedVariables" (dict "size" $size "shared" .root.Values.values) }}
    {{- toJson $size }}
  {{- else }}
    {{- $path := $isOwn | ternary .tenant.path "values.yaml" }}
    {{- fail (printf "%s has the size %s, which has no file in sizes/. Use one of: %s." $path (toJson $name) (keys .sizes | sortAlpha | join ", ")) }}
  {{- end }}
{{- end }}

{{/* Adds the shared extraEnv of each component to that of a size, which would otherwise replace it.
     Argument: dict with size and shared. */}}
{{- define "fleet.keepSharedVariables" }}
  {{- range $component, $values := .size }}
    {{- $shared := get $.shared $component }}
    {{- if and (kindIs "map" $values) (kindIs "map" $shared) $values.extraEnv (kindIs "slice" $shared.extraEnv) }}
      {{- $names := list }}
      {{- range $values.extraEnv }}
        {{- $names = append $names .name }}
      {{- end }}
      {{- range $shared.extraEnv }}
        {{- if not (has .name $names) }}
          {{- $_ := set $values "extraEnv" (append $values.extraEnv .) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
