{{/* Keeps host names and backup prefixes apart. A tenant that has left Git may still run, so it is not enough to
     compare the files. The owner follows from the name itself, or from the value `owners`. */}}

{{/* The domains in `owners` as JSON, by tenant. Argument: context. */}}
{{- define "fleet.domainsOfOwners" }}
  {{- $domains := dict }}
  {{- range $owned, $owner := .Values.owners }}
    {{- if not (contains "/" $owned) }}
      {{- $host := regexReplaceAll `:[0-9]+$` (lower $owned) "" }}
      {{- $_ := set $domains $owner (append (get $domains $owner | default list) $host) }}
    {{- end }}
  {{- end }}
  {{- toJson $domains }}
{{- end }}

{{/* Rejects a tenant that uses what is not its own. Argument: dict with root, tenant and claims, which has
     what the earlier tenants use. */}}
{{- define "fleet.checkOwnership" }}
  {{- $values := .tenant.values }}
  {{- $used := include "fleet.externalEtcdPrefixes" $values | fromJsonArray }}

  {{- range $address := include "fleet.addresses" $values | fromJsonArray }}
    {{- include "fleet.checkAddress" (dict "root" $.root "tenant" $.tenant "address" $address) }}
    {{- $used = append $used (print "the address " $address) }}
  {{- end }}

  {{- /* A directory is on a volume in the tenant's own namespace. */}}
  {{- $prefix := include "fleet.backupPrefix" $values }}
  {{- if regexMatch `^(s3|gs|az)://` $prefix }}
    {{- include "fleet.checkBackupPrefix" (dict "root" .root "tenant" .tenant "prefix" $prefix) }}
    {{- $used = append $used (print "the backup prefix " $prefix) }}
  {{- end }}

  {{- with $values.clusterName }}
    {{- $used = append $used (print "the clusterName " .) }}
  {{- end }}

  {{- range $item := uniq $used }}
    {{- with get $.claims $item }}
      {{- fail (printf "%s and %s both use %s. Put {{ .Release.Name }} into that value." . $.tenant.path $item) }}
    {{- end }}
    {{- $_ := set $.claims $item $.tenant.path }}
  {{- end }}
{{- end }}

{{/* The addresses that must be a tenant's own, in lower case and as JSON. Argument: values. */}}
{{- define "fleet.addresses" }}
  {{- $api := .apiServer | default dict }}
  {{- $given := kindIs "slice" $api.externalAddresses | ternary $api.externalAddresses list }}
  {{- $given = concat $given (list (.konnectivity).externalAddress ((.addons).apiServerProxy).externalAddress (.nodes).joinAddress) }}
  {{- range $service := list $api.service (.konnectivity).service }}
    {{- $records := get (($service).annotations | default dict) "external-dns.alpha.kubernetes.io/hostname" }}
    {{- $given = concat $given (toString $records | nospace | splitList ",") }}
  {{- end }}

  {{- /* Node ports share the nodes' addresses, and Kubernetes keeps the ports apart. */}}
  {{- $addresses := list }}
  {{- if or ($api.tlsRoute).enabled ($api.ingress).enabled (ne (toString ($api.service).type) "NodePort") }}
    {{- range compact $given | toStrings }}
      {{- $addresses = append $addresses (lower .) }}
    {{- end }}
  {{- end }}
  {{- toJson $addresses }}
{{- end }}

{{/* Describes a tenant's part of each external etcd, as JSON. Argument: values. */}}
{{- define "fleet.externalEtcdPrefixes" }}
  {{- $etcd := (.etcd).external | default dict }}
  {{- $flag := regexFind `--etcd-prefix=[^"]*` (toJson (.apiServer).extraArgs) | trimPrefix "--etcd-prefix=" }}

  {{- /* A name without a dot leads to a Service in the tenant's own namespace. */}}
  {{- $used := list }}
  {{- range $endpoint := $etcd.endpoints | default list | toStrings }}
    {{- if regexMatch `[.\[]` $endpoint }}
      {{- $used = append $used (printf "the prefix %s in the etcd %s" ($etcd.prefix | default $flag | default "/registry") $endpoint) }}
    {{- end }}
  {{- end }}
  {{- toJson $used }}
{{- end }}

{{/* Rejects an address of another owner. Argument: dict with root, tenant and address. */}}
{{- define "fleet.checkAddress" }}
  {{- $owners := .root.Values.owners | default dict }}
  {{- $domain := .root.Values.domain | default "" }}
  {{- $host := regexReplaceAll `:[0-9]+$` .address "" | trimSuffix "." }}

  {{- /* The longest match decides. */}}
  {{- $owner := get $owners .address }}
  {{- $labels := splitList "." $host }}
  {{- range $index, $label := $labels }}
    {{- $suffix := slice $labels $index | join "." }}
    {{- $isSubdomain := eq $suffix (printf "%s.%s" $label $domain) }}
    {{- $owner = $owner | default (get $owners $suffix) | default (ternary $label "" $isSubdomain) }}
  {{- end }}

  {{- if ne $owner .tenant.name }}
    {{- fail (printf "The tenant %s in %s uses the address %s, which belongs to %s. Use a name in %[1]s.%[5]s there and in values.yaml, or add `%[6]s: %[1]s` to owners in values.yaml if no other control plane uses it."
          .tenant.name .tenant.path .address ($owner | default "no tenant") ($domain | default "DOMAIN") (quote $host)) }}
  {{- end }}
{{- end }}

{{/* `backup.url` without its options. Argument: values. */}}
{{- define "fleet.backupPrefix" }}
  {{- regexReplaceAll `/*(\?.*)?$` ((.backup).url | default "" | toString) "" }}
{{- end }}

{{/* Rejects a backup prefix that does not follow from the tenant's name. Argument: dict with root, tenant and
     prefix. */}}
{{- define "fleet.checkBackupPrefix" }}
  {{- /* A pattern in one tenant's file could give the prefix of another name. */}}
  {{- $pattern := include "fleet.backupPrefix" .tenant.unfilled }}
  {{- $isSharedPattern := and (ne $pattern .prefix) (eq $pattern (include "fleet.backupPrefix" .root.Values.values)) }}
  {{- $endsInName := hasSuffix (print "/" .tenant.name) .prefix }}
  {{- $owner := get (.root.Values.owners | default dict) .prefix }}
  {{- $owner = $owner | default (or $isSharedPattern $endsInName | ternary .tenant.name "") }}

  {{- if ne $owner .tenant.name }}
    {{- fail (printf "The tenant %s in %s uses the backup prefix %s, which %s. End the path of backup.url in /{{ .Release.Name }}, or add `%[5]s: %[1]s` to owners in values.yaml if no other control plane uses it."
          .tenant.name .tenant.path .prefix (empty $owner | ternary "may belong to another tenant" (print "belongs to " $owner)) (quote .prefix)) }}
  {{- end }}
{{- end }}

{{/* Rejects a backup prefix inside another one, which the other tenant's credentials and removal would reach.
     Argument: claims. */}}
{{- define "fleet.checkNestedPrefixes" }}
  {{- range $item, $path := . }}
    {{- $parts := hasPrefix "the backup prefix " $item | ternary (splitList "/" $item) list }}
    {{- range $length := untilStep 3 (len $parts) 1 }}
      {{- with get $ (slice $parts 0 $length | join "/") }}
        {{- fail (printf "%s has %s, which is inside that of %s. Move one of them." $path $item .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
