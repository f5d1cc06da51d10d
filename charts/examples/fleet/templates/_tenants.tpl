{{/* The tenants as a JSON list. Each has a name, a namespace, a wave and its complete values. */}}
{{- define "fleet.tenants" }}
  {{- if not (has .Values.tool (list "argo-cd" "flux")) }}
    {{- fail "Set tool to argo-cd or flux." }}
  {{- end }}

  {{- $tenants := dict }}
  {{- range $path, $_ := .Files.Glob "tenants/*.{yaml,yml}" }}
    {{- $file := $.Files.Get $path | fromYaml }}
    {{- /* fromYaml returns its error as the key "Error". */}}
    {{- with omit $file "name" "wave" "values" }}
      {{- fail (printf "%s must have only the keys name, wave and values, but has %s." $path (toJson .)) }}
    {{- end }}
    {{- if or (not $file.name) (lt (int $file.wave) 1) }}
      {{- fail (printf "%s needs a name, and a wave of 1 or more." $path) }}
    {{- end }}
    {{- $name := toString $file.name }}
    {{- if not (and (kindIs "string" $file.name) (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name)) }}
      {{- fail (printf "%s needs a name of lower-case letters, digits and dashes that starts with a letter." $path) }}
    {{- end }}
    {{- if hasKey $tenants $name }}
      {{- fail (printf "%s repeats the name %s of another file." $path $name) }}
    {{- end }}

    {{- $values := mergeOverwrite (deepCopy ($.Values.values | default dict)) ($file.values | default dict) }}
    {{- include "fleet.checkValues" (dict "name" $name "path" $path "values" $values) }}

    {{- /* The waves depend on the wait Job, which is off by default. */}}
    {{- $values = mergeOverwrite $values (dict "waitJob" (dict "enabled" true)) }}
    {{- $_ := set $tenants $name (dict
          "name" $name "namespace" (printf "tenant-%s" $name) "wave" (int $file.wave) "values" $values) }}
  {{- end }}

  {{- $sorted := list }}
  {{- range $tenant := $tenants }}
    {{- $sorted = append $sorted $tenant }}
  {{- end }}
  {{- toJson $sorted }}
{{- end }}

{{/* Rejects values with which a later commit could do lasting harm. Argument: dict with name, path
     and values. */}}
{{- define "fleet.checkValues" }}
  {{- $etcd := .values.etcd | default dict }}
  {{- if not (and .values.kubernetesVersion (or $etcd.version ($etcd.external).endpoints)) }}
    {{- fail (printf "Set values.kubernetesVersion and values.etcd.version in values.yaml or in %s. Otherwise, they depend on the chart." .path) }}
  {{- end }}

  {{- if eq (toString .values.keepStateOnUninstall) "false" }}
    {{- fail (printf "Remove keepStateOnUninstall from values.yaml and %s, so that a mistake deletes no data." .path) }}
  {{- end }}

  {{- if eq (toString (.values.waitJob).enabled) "false" }}
    {{- fail (printf "The tenant %s cannot turn off the wait Job, because the waves depend on it. Remove waitJob.enabled from values.yaml and %s." .name .path) }}
  {{- end }}
{{- end }}

{{/* Annotations with which an object stays when its tenant disappears from Git. */}}
{{- define "fleet.keep" -}}
argocd.argoproj.io/sync-options: Prune=false,Delete=false
helm.sh/resource-policy: keep
{{- end }}
