{{- /*
Rejects invalid values and reports all errors at once. This template renders no objects.

values.schema.json checks the type and format of each value. The files in this folder check the rest, one
file per topic. tests/system/chart/settings.yaml checks that the binaries have the same rules.

Each file gets Helm's context, and prints its errors as plain text. An error begins with "- " on a new
line, may continue on the next lines, and says what to set. Indentation does not matter.
*/}}
{{- $report := "" }}
{{- range $topic := list
      "names" "versions" "management-cluster" "replicas" "audit" "extra-settings" "ports" "subnets" "addresses"
      "exposure" "konnectivity" "durations" "external-etcd" "etcd-storage" "monitoring" "backup" "integrations" }}
  {{- $report = print $report (include (printf "%s/validation/_%s.tpl" $.Template.BasePath $topic) $) }}
{{- end }}
{{- $changes := include (print .Template.BasePath "/validation/_changes.tpl") . | trim }}
{{- $errors := list }}
{{- range regexSplit `\n *- ` (print $report "\n" $changes) -1 }}
  {{- $errors = append $errors (regexReplaceAll `\n *` (trim .) " ") | compact }}
{{- end }}
{{- if $errors }}
  {{- $hint := "" }}
  {{- if and $changes .Release.IsUpgrade }}
    {{- $command := printf "helm --namespace %s get values %s" .Release.Namespace .Release.Name }}
    {{- $hint = printf "Check first that you passed all values files. `%s` prints the values in use.\n" $command }}
  {{- end }}
  {{- fail (printf "\n\n%s  %s\n" $hint (join "\n  " $errors)) }}
{{- end }}
