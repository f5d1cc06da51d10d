{{/* Reads the folder tenants/. Every file is read, or rejected by its name. */}}

{{/* The tenants as JSON, by name. Each has a name, a wave, the path of its file, and optionally
     a size and its own values.
     Argument: context. */}}
{{- define "fleet.tenantFiles" }}
  {{- $tenants := dict }}
  {{- range $path, $_ := .Files.Glob "tenants/**" }}
    {{- $text := $.Files.Get $path }}
    {{- $isYaml := regexMatch `(?i)\.(ya?ml|json)$` $path }}
    {{- $keepsFolder := and (eq (base $path) ".gitkeep") (not (trim $text)) }}
    {{- if not (or $isYaml $keepsFolder) }}
      {{- fail (printf "%s is not a tenant's file. End its name in .yaml, or move it out of tenants/." $path) }}
    {{- end }}
    {{- if regexMatch `\x00` $text }}
      {{- fail (printf "%s is not UTF-8 text. Save it with that encoding." $path) }}
    {{- end }}

    {{- /* Helm's parser would silently drop all documents but the first. */}}
    {{- $count := len $tenants }}
    {{- range $document := regexSplit (include "fleet.documentMarker" "") $text -1 }}
      {{- with $tenant := fromYaml $document }}
        {{- include "fleet.checkDocument" (dict "path" $path "text" $document "tenant" $tenant) }}
        {{- with get $tenants $tenant.name }}
          {{- fail (printf "%s repeats the name %s of %s. Give each tenant its own name." $path .name .path) }}
        {{- end }}
        {{- $_ := set $tenants $tenant.name (set $tenant "path" $path) }}
      {{- end }}
    {{- end }}

    {{- if and $isYaml (eq (len $tenants) $count) }}
      {{- fail (printf "%s is empty. It needs a name and a wave." $path) }}
    {{- end }}
  {{- end }}

  {{- toJson $tenants }}
{{- end }}

{{/* A regular expression for the line between two YAML documents. It takes no argument. */}}
{{- define "fleet.documentMarker" }}(?m)(^|\r)(---|\.\.\.)(\s|$){{ end }}

{{/* Rejects a document that is not one tenant. Argument: dict with path, text and tenant, which is the parsed
     text. */}}
{{- define "fleet.checkDocument" }}
  {{- $tenant := .tenant }}
  {{- with $tenant.Error }}
    {{- fail (printf "%s is not a map in valid YAML and UTF-8: %s. If a value has {{, put it into quotes." $.path .) }}
  {{- end }}
  {{- with omit $tenant "name" "wave" "size" "values" }}
    {{- fail (printf "%s must have only the keys name, wave, size and values, but has %s." $.path (keys . | sortAlpha | join ", ")) }}
  {{- end }}

  {{- /* The parser keeps only the last of two equal keys. */}}
  {{- range $key := list "name" "wave" "size" "values" }}
    {{- if gt (regexFindAll (printf `(?m)^["']?%s["']? *:` $key) $.text 2 | len) 1 }}
      {{- fail (printf "%s repeats the key %s. Remove one, or separate two tenants with a line ---." $.path $key) }}
    {{- end }}
  {{- end }}

  {{- if not (kindIs "map" ($tenant.values | default dict)) }}
    {{- fail (printf "%s needs a map of the chart's values under the key values." .path) }}
  {{- end }}

  {{- /* With nameOverride, only Helm's limit applies. */}}
  {{- $limit := ($tenant.values).nameOverride | empty | ternary 30 53 }}
  {{- $isLabel := and (kindIs "string" $tenant.name) (regexMatch `^[a-z]([-a-z0-9]*[a-z0-9])?$` $tenant.name) }}
  {{- if or (not $isLabel) (gt (len $tenant.name) $limit) }}
    {{- fail (printf "%s needs a name of at most %d lower-case letters, digits and dashes that starts with a letter. Put a name such as no or on into quotes." .path $limit) }}
  {{- end }}

  {{- /* YAML reads 010 as the octal number 8. */}}
  {{- $hasLeadingZero := regexMatch `(?m)(^|^\{(.*, *)?)["']?wave["']? *: *\+?0` .text }}
  {{- if or $hasLeadingZero (not (regexMatch `^[1-9][0-9]{0,3}$` (toString $tenant.wave))) }}
    {{- fail (printf "%s needs a wave from 1 to 9999, without a leading zero." .path) }}
  {{- end }}
{{- end }}
