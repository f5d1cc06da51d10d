{{/* Merges the shared values into each tenant. */}}

{{/* The fleet as JSON with these keys. Argument: context.
       objects  The extraObjects that all tenants share, by key.
       tenants  By name: name, namespace, wave, domains, and values without the shared objects. */}}
{{- define "fleet.read" }}
  {{- $shared := include "fleet.shared" . | fromJson }}
  {{- $domains := include "fleet.domainsOfOwners" . | fromJson }}
  {{- $tenants := include "fleet.tenantFiles" . | fromJson }}

  {{- $claims := dict }}
  {{- $checked := dict }}
  {{- range $name, $tenant := $tenants }}
    {{- $_ := set $tenant "namespace" (print "tenant-" $name) }}
    {{- $subdomain := and $.Values.domain (printf "%s.%s" $name $.Values.domain) }}
    {{- $_ := set $tenant "domains" (prepend (get $domains $name | default list) $subdomain | compact) }}
    {{- include "fleet.mergeValues" (dict "root" $ "shared" $shared "tenant" $tenant "claims" $claims "checked" $checked) }}
  {{- end }}

  {{- $fleet := dict "objects" $shared.objects "tenants" $tenants }}
  {{- include "fleet.checkNestedPrefixes" $claims }}
  {{- include "fleet.checkSharedRestore" .Values.values }}
  {{- include "fleet.checkSizes" (dict "fleet" $fleet "tool" .Values.tool) }}
  {{- include "fleet.checkFirstWave" $tenants }}
  {{- toJson $fleet }}
{{- end }}

{{/* What all tenants start with, as JSON with these keys. Argument: context.
       objects    The extraObjects of values.yaml, and the ConfigMaps of the manifests.
       given      Those extraObjects alone.
       manifests  The keys of those ConfigMaps.
       sizes      The values of each size, as JSON.
       values     The other values, as JSON. */}}
{{- define "fleet.shared" }}
  {{- $file := dict "values" .Values.values "path" "values.yaml" }}
  {{- include "fleet.checkText" (dict "path" "values.yaml" "key" "values" "value" .Values.values) }}
  {{- include "fleet.checkTypes" $file }}
  {{- $given := include "fleet.objectsOf" $file | fromJson }}
  {{- $manifests := include "fleet.manifestFiles" . | fromJson }}
  {{- include "fleet.checkSharedObjects" (dict "objects" $given "manifests" $manifests) }}

  {{- $values := omit .Values.values "extraObjects" | toJson }}
  {{- $objects := merge (deepCopy $given) $manifests }}
  {{- $sizes := include "fleet.sizes" . | fromJson }}
  {{- dict "objects" $objects "given" $given "manifests" (keys $manifests | sortAlpha) "sizes" $sizes "values" $values | toJson }}
{{- end }}

{{/* Replaces the tenant's own values with the merged ones, and checks them. Argument: dict with root, shared,
     tenant, claims and checked. */}}
{{- define "fleet.mergeValues" }}
  {{- $tenant := .tenant }}
  {{- $own := $tenant.values | default dict }}
  {{- $file := dict "values" $own "path" $tenant.path }}
  {{- include "fleet.checkText" (dict "path" $tenant.path "key" "values" "value" $own) }}
  {{- include "fleet.checkTypes" $file }}
  {{- $given := include "fleet.objectsOf" $file | fromJson }}
  {{- $size := include "fleet.valuesOfSize" (dict "root" .root "sizes" .shared.sizes "tenant" $tenant) | fromJson }}
  {{- $values := mergeOverwrite (fromJson .shared.values) $size (omit $own "extraObjects" | deepCopy) }}

  {{- with include "fleet.rotations" (dict "shared" .root.Values.values "own" $own "path" $tenant.path) | fromJson }}
    {{- $_ := mergeOverwrite $values (dict "certificateAuthority" (dict "rotation" .)) }}
  {{- end }}

  {{- /* A tenant's own consent must not hide the shared one. */}}
  {{- with concat (.root.Values.values.acceptedChanges | default list) ($own.acceptedChanges | default list) | uniq }}
    {{- $_ := set $values "acceptedChanges" . }}
  {{- end }}

  {{- range .shared.manifests }}
    {{- if dig . true $given }}
      {{- $source := dict "configMap" (get $.shared.objects .).metadata.name }}
      {{- $_ := set $values "manifests" (append ($values.manifests | default list) $source) }}
    {{- end }}
  {{- end }}

  {{- $_ := set $tenant "unfilled" $values }}
  {{- $_ := set $tenant "values" (include "fleet.fillIn" $tenant | fromJson) }}
  {{- include "fleet.checkValues" $tenant }}
  {{- include "fleet.checkOwnObjects" (dict "tenant" $tenant "objects" $given "shared" .shared.objects) }}
  {{- include "fleet.checkInlineManifests" (dict
        "tenant" $tenant "path" $tenant.path "entries" $given "others" .shared.objects "checked" .checked) }}
  {{- include "fleet.checkInlineManifests" (dict
        "tenant" $tenant "path" "values.yaml" "entries" .shared.given "others" $given "checked" .checked) }}
  {{- include "fleet.checkOwnership" . }}
  {{- $_ := unset $tenant "unfilled" }}

  {{- /* The waves depend on the wait Job, which is off by default. */}}
  {{- $_ := mergeOverwrite $tenant.values (dict "waitJob" (dict "enabled" true)) }}
  {{- with $given }}
    {{- $_ := set $tenant.values "extraObjects" . }}
  {{- end }}
{{- end }}

{{/* The numbers of the rotations that values.yaml has, as JSON. Both files count their own rotations, so
     raising either number rotates the tenant's key. Argument: dict with shared and own (values), and path. */}}
{{- define "fleet.rotations" }}
  {{- $shared := (.shared.certificateAuthority).rotation | default dict }}
  {{- $own := (.own.certificateAuthority).rotation | default dict }}
  {{- if not (and (kindIs "map" $shared) (kindIs "map" $own)) }}
    {{- fail (printf "values.yaml and %s must have a map under values.certificateAuthority.rotation." .path) }}
  {{- end }}

  {{- $numbers := dict }}
  {{- range $key := list "adminKubeconfig" "certificateAuthorities" "encryptionKey" "serviceAccountKey" }}
    {{- if hasKey $shared $key }}
      {{- $both := list (get $shared $key) (dig $key 1 $own) }}
      {{- range $both }}
        {{- if not (regexMatch `^[1-9][0-9]*$` (toJson .)) }}
          {{- fail (printf "values.yaml and %s need a number from 1 in values.certificateAuthority.rotation.%s." $.path $key) }}
        {{- end }}
      {{- end }}
      {{- $_ := set $numbers $key (add (first $both) (last $both) -1) }}
    {{- end }}
  {{- end }}
  {{- toJson $numbers }}
{{- end }}

{{/* All values of a tenant, as JSON. Argument: dict with fleet and tenant. */}}
{{- define "fleet.completeValues" }}
  {{- $values := deepCopy .tenant.values }}
  {{- with mergeOverwrite (deepCopy .fleet.objects) ($values.extraObjects | default dict) }}
    {{- $_ := set $values "extraObjects" . }}
  {{- end }}
  {{- toJson $values }}
{{- end }}

{{/* The values `unfilled` with the tenant's name and namespace, as JSON. The chart fills in its extraObjects
     itself, and rejects all other placeholders. Argument: tenant. */}}
{{- define "fleet.fillIn" }}
  {{- $text := regexReplaceAllLiteral `\{\{-? *\$?\.Release\.Name *-?\}\}` (toJson .unfilled) .name }}
  {{- regexReplaceAllLiteral `\{\{-? *\$?\.Release\.Namespace *-?\}\}` $text .namespace }}
{{- end }}

{{/* The extraObjects of one file, as JSON. Argument: dict with values and path. */}}
{{- define "fleet.objectsOf" }}
  {{- $objects := .values.extraObjects | default dict }}
  {{- if not (kindIs "map" $objects) }}
    {{- fail (printf "%s must have extraObjects as a map, because a list would replace the shared objects. Give each object a key." .path) }}
  {{- end }}

  {{- range $key, $object := $objects }}
    {{- /* Argo CD and Flux can lose a null. */}}
    {{- if not $object }}
      {{- $_ := set $objects $key "" }}
    {{- else if not (kindIs "map" $object) }}
      {{- fail (printf "%s must have extraObjects.%s as an object, and not as text." $.path $key) }}
    {{- end }}
  {{- end }}

  {{- toJson $objects }}
{{- end }}

{{/* Annotations with which an object stays when it disappears from Git. Applications are too large for the
     annotation of a client-side apply. */}}
{{- define "fleet.keep" -}}
argocd.argoproj.io/sync-options: Prune=false,Delete=false,ServerSideApply=true
helm.sh/resource-policy: keep
{{- end }}
