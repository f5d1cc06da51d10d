{{/* Checks of single values for which a pattern in the schema would be a poor error message, or
     would print a secret. */}}

{{/* "true" if the text is HOST:PORT, or nothing. Argument: list host-name-pattern text. */}}
{{- define "pilothouse.isHostPort" -}}
{{- $pattern := printf "^(\\[[0-9a-fA-F:]+\\]|%s):[1-9][0-9]{0,4}$" (first .) -}}
{{- if and (regexMatch $pattern (last .)) (le (regexFind "[0-9]+$" (last .) | atoi) 65535) -}}
{{- $host := include "pilothouse.externalHost" (last .) -}}
{{- if not (and (hasPrefix "[" (last .)) (include "pilothouse.subnetError" (printf "%s/128" $host))) }}true{{ end -}}
{{- end -}}
{{- end }}

{{/* Validation errors, as a YAML list. Argument: context. */}}
{{- define "pilothouse.formatErrors" -}}
{{- $errors := list -}}

{{- if not (regexMatch "^([^/:]+(:[0-9]+)?(/[^:@]*)?)?$" ((.Values.global).imageRegistry | default "")) -}}
{{- $errors = append $errors "global.imageRegistry is not a registry. Set it to HOST[:PORT][/PATH] without a scheme, credentials or a tag, such as mirror.example.com/cache." -}}
{{- end -}}

{{- range .Values.apiServer.directEgress -}}
{{- if not (include "pilothouse.isHostPort" (list "[-A-Za-z0-9_.]+" .)) -}}
{{- $errors = append $errors (printf "apiServer.directEgress: %q is not HOST:PORT. Write only the host and the port of the URL, such as audit.example.com:443." .) -}}
{{- end -}}
{{- end -}}

{{- with .Values.nodes.joinAddress -}}
{{- $label := "[A-Za-z0-9]([-A-Za-z0-9]{0,61}[A-Za-z0-9])?" -}}
{{- if not (include "pilothouse.isHostPort" (list (printf "%s(\\.%[1]s)*" $label) .)) -}}
{{- $errors = append $errors (printf "nodes.joinAddress: %q is not HOST:PORT. Write it like api.example.com:6443 or [2001:db8::9]:6443." .) -}}
{{- end -}}
{{- end -}}

{{- range .Values.nodes.servingCertificates.allowedCIDRs -}}
{{- $problem := include "pilothouse.subnetError" . -}}
{{- /* cluster-bootstrap ignores host bits. */ -}}
{{- if or (not (regexMatch "^[^/]+/[0-9]+$" .)) (and $problem (not (contains "host bits" $problem))) -}}
{{- $errors = append $errors (printf "nodes.servingCertificates.allowedCIDRs: %q is not a CIDR. Write it like 192.0.2.0/24 or 2001:db8::/64." .) -}}
{{- end -}}
{{- end -}}

{{- range $key, $store := pick .Values "backup" "restore" -}}
{{- if not (regexMatch "^((s3|gs|az)://[^/?@:]+([/?].*)?|(file://)?/.*)?$" $store.url) -}}
{{- $errors = append $errors (printf "%s.url is not the location of a store. Set it to s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX?account_name=NAME or an absolute path. Give an S3 server as ?endpoint=URL, and credentials in %[1]s.credentialsSecret." $key) -}}
{{- else if and (hasPrefix "az://" $store.url) (not (regexMatch "[?&]account_name=[^&]" $store.url)) -}}
{{- /* The Secret or a variable may name the account too. */ -}}
{{- if not (or $store.credentialsSecret (contains "AZURE_STORAGE_ACCOUNT_NAME" (toJson $store.extraEnv))) -}}
{{- $errors = append $errors (printf "An Azure container needs its storage account. Add ?account_name=NAME to %s.url." $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- with .Values.restore.time -}}
{{- $pattern := "^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\\.[0-9]+)?(Z|[-+][0-9]{2}:[0-9]{2})$" -}}
{{- if or (not (regexMatch $pattern .)) (toDate "2006-01-02T15:04:05Z07:00" .).IsZero -}}
{{- $errors = append $errors (printf "restore.time: %q is not a time in RFC 3339 format. Write it with seconds and a time zone, such as 2026-12-24T18:30:00Z." .) -}}
{{- end -}}
{{- end -}}

{{- if not (regexMatch "^([a-z0-9]([-.a-z0-9]*[a-z0-9])?)?$" .Values.restore.identitySecret) -}}
{{- $errors = append $errors "restore.identitySecret is not the name of a Secret. Store the age identity in a Secret under the key `identity`, and set restore.identitySecret to that Secret's name." -}}
{{- end -}}
{{ toYaml $errors }}
{{- end }}
