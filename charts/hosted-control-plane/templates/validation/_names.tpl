{{/* Errors in the control plane's name. */}}
{{- $release := include "pilothouse.release" . }}
{{- if gt (len $release) 30 }}
  - The name {{ quote $release }} is too long ({{ len $release }} characters). Use a release name of at most 30
    characters, or set nameOverride.
{{- end }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $release) }}
  - The name {{ quote $release }} is not a valid Service name. Use a release name that begins with a letter and
    has only lowercase letters, digits and dashes, or set nameOverride.
{{- end }}
