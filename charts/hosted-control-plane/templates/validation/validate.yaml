{{- /*
Rejects invalid values and reports all errors at once. This template renders no objects.

values.schema.json checks most single values. The files in this folder check the rest, one file per
topic. tests/system/chart/settings.yaml checks that the binaries have the same rules.

Each "pilothouse.validate.*" template prints its errors as plain text. An error begins with "- " on
a new line, may continue on the next lines, and says what to set. Indentation does not matter.
*/}}
{{- $changes := include "pilothouse.validate.changes" . }}
{{- $report := print
      (include "pilothouse.validate.names" .)
      (include "pilothouse.validate.versions" .)
      (include "pilothouse.validate.managementCluster" .)
      (include "pilothouse.validate.replicas" .)
      (include "pilothouse.validate.upstreamFields" .)
      (include "pilothouse.validate.extraSettings" .)
      (include "pilothouse.validate.ports" .)
      (include "pilothouse.validate.subnets" .)
      (include "pilothouse.validate.addresses" .)
      (include "pilothouse.validate.exposure" .)
      (include "pilothouse.validate.konnectivity" .)
      (include "pilothouse.validate.durations" .)
      (include "pilothouse.validate.externalEtcd" .)
      (include "pilothouse.validate.etcdStorage" .)
      (include "pilothouse.validate.monitoring" .)
      (include "pilothouse.validate.backup" .)
      (include "pilothouse.validate.integrations" .)
      $changes }}
{{- if $report }}
  {{- $errors := list }}
  {{- range regexSplit `\n *- ` $report -1 | compact }}
    {{- $errors = append $errors (regexReplaceAll `\n *` . " ") }}
  {{- end }}
  {{- $hint := "" }}
  {{- if and $changes .Release.IsUpgrade }}
    {{- $command := printf "helm --namespace %s get values %s" .Release.Namespace .Release.Name }}
    {{- $hint = printf "Check first that you passed all values files. `%s` prints the values in use.\n" $command }}
  {{- end }}
  {{- fail (printf "\n\n%s  %s\n" $hint (join "\n  " $errors)) }}
{{- end }}
