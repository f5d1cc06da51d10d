{{/* Errors in the control plane's name. */}}
{{- $release := include "pilothouse.release" . }}

{{- /* Object names add a suffix, and many of them must fit into 63 characters. */}}
{{- $isTooLong := gt (len $release) 30 }}
{{- if $isTooLong }}
  - The name {{ quote $release }} is too long ({{ len $release }} characters). Use a release name of at most 30
    characters, or set nameOverride.
{{- end }}

{{- /* Helm allows dots and a leading digit, but the name also begins the name of each Service. */}}
{{- $isServiceName := regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $release }}
{{- if not $isServiceName }}
  - The name {{ quote $release }} is not a valid Service name. Use a release name that begins with a letter and
    has only lowercase letters, digits and dashes, or set nameOverride.
{{- end }}
