{{/* What the values protect (docs/design/settings.md#protections), as JSON. Each key has a retention in
     seconds, or whether it is set at all. Argument: context. */}}
{{- define "pilothouse.protections" }}
  {{- $protections := dict }}
  {{- range $key := list
        "keepStateOnUninstall" "apiServer.encryption.resources" "apiServer.audit.enabled"
        "apiServer.service.annotations" "konnectivity.service.annotations"
        "nodes.servingCertificates.allowedCIDRs" "nodes.servingCertificates.allowedDNSSuffixes"
        "networkPolicies.apiServerFrom" }}
    {{- $value := $.Values }}
    {{- range splitList "." $key }}
      {{- $value = index ($value | default dict) . }}
    {{- end }}
    {{- if kindIs "map" $value }}
      {{- $value = values $value | compact }}
    {{- end }}
    {{- $_ := set $protections $key (not (empty $value)) }}
  {{- end }}
  {{- /* A ClusterIP Service exposes nothing. Its recorded protection stays for the next load balancer. */}}
  {{- range $section := list "apiServer" "konnectivity" }}
    {{- if eq ((get $.Values $section).service.type | default $.Values.apiServer.service.type) "ClusterIP" }}
      {{- $protections = omit $protections (print $section ".service.annotations") }}
    {{- end }}
  {{- end }}
  {{- $keyRetention := include "pilothouse.encryptionKeyRetention" . | include "pilothouse.seconds" | int64 }}
  {{- $_ := set $protections "certificateAuthority.rotation.encryptionKeyRetention" $keyRetention }}
  {{- /* Without a backup, its recorded retention stays for the next one. */}}
  {{- if .Values.backup.url }}
    {{- $_ := set $protections "backup.retention" (include "pilothouse.seconds" .Values.backup.retention | int64) }}
  {{- end }}
  {{- toJson $protections }}
{{- end }}

{{/* `encryptionKeyRetention`, or its default for an external etcd, or nothing. Argument: context. */}}
{{- define "pilothouse.encryptionKeyRetention" }}
  {{- $default := include "pilothouse.hasExternalEtcd" . | empty | ternary "" "30d" }}
  {{- .Values.certificateAuthority.rotation.encryptionKeyRetention | default $default }}
{{- end }}
