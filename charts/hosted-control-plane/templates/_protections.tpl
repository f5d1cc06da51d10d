{{/* What the values protect (docs/design/settings.md#protections), as JSON. For each key of
     protections.json, it has a number of seconds or a sorted list of entries. A value without entries of
     its own has the entry "*" while it protects. Argument: context. */}}
{{- define "pilothouse.protections" }}
  {{- $protections := dict }}
  {{- range $key, $row := .Files.Get "protections.json" | fromJson }}
    {{- $value := $.Values }}
    {{- range splitList "." $key }}
      {{- $value = index ($value | default dict) . }}
    {{- end }}
    {{- $isUnused := and (hasPrefix "networkPolicies." $key) (not $.Values.networkPolicies.enabled) }}
    {{- if or $isUnused (kindIs "invalid" $value) }}
      {{- $value = $row.default }}
    {{- end }}
    {{- if hasSuffix ".encryptionKeyRetention" $key }}
      {{- $value = include "pilothouse.encryptionKeyRetention" $ }}
    {{- end }}
    {{- /* Without a backup, its recorded protections stay for the next one. */}}
    {{- if or $.Values.backup.url (not (hasPrefix "backup." $key)) }}
      {{- if eq $row.check "duration" }}
        {{- $_ := set $protections $key (include "pilothouse.seconds" $value | int64) }}
      {{- else if eq $row.check "longer" }}
        {{- $seconds := include "pilothouse.seconds" $value | int64 }}
        {{- $isLonger := gt $seconds (include "pilothouse.seconds" $row.default | int64) }}
        {{- $_ := set $protections $key ($isLonger | ternary $seconds 0) }}
      {{- else }}
        {{- $_ := set $protections $key (include "pilothouse.protectedEntries" (set $row "value" $value) | fromJsonArray) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- toJson $protections }}
{{- end }}

{{/* The entries of one value, as JSON. Of maps and flags, it has only the names, because their values may
     be secret. Argument: dict with check, default and value. */}}
{{- define "pilothouse.protectedEntries" }}
  {{- $entries := list }}
  {{- if eq .check "flags" }}
    {{- $security := "^(authentication-|authorization-|audit-|cluster-signing-|controllers$|(enable-)?admission-|tls-|service-account-.*-expiration)" }}
    {{- range .value }}
      {{- $flag := include "pilothouse.flagName" . }}
      {{- if regexMatch $security $flag }}
        {{- $entries = append $entries (print "--" $flag) }}
      {{- end }}
    {{- end }}
  {{- else if and (eq .check "entries") (kindIs "map" .value) }}
    {{- range $name, $content := .value }}
      {{- if not (or (hasKey $.default $name) (has (toJson $content) (list "null" `""`))) }}
        {{- $entries = append $entries $name }}
      {{- end }}
    {{- end }}
  {{- else if eq .check "entries" }}
    {{- $entries = .value }}
  {{- else if or (and (eq .check "enabled") .value) (and (eq .check "custom") (ne (toJson .value) (toJson .default))) }}
    {{- $entries = list "*" }}
  {{- end }}
  {{- $entries | uniq | sortAlpha | toJson }}
{{- end }}

{{/* The protections of the installed revision, as JSON. Argument: context. */}}
{{- define "pilothouse.installedProtections" }}
  {{- $anchor := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-anchor" (include "pilothouse.release" .)) }}
  {{- dig "metadata" "annotations" "pilothouse.io/protections" "{}" $anchor }}
{{- end }}

{{/* `encryptionKeyRetention`, or its default for an external etcd, or nothing. Argument: context. */}}
{{- define "pilothouse.encryptionKeyRetention" }}
  {{- $default := (.Values.etcd.external).endpoints | empty | ternary "" "30d" }}
  {{- .Values.certificateAuthority.rotation.encryptionKeyRetention | default $default }}
{{- end }}
