{{- if .Values.konnectivity.enabled }}
{{ include "pilothouse.identity" (list $ "konnectivity" (include "pilothouse.supervisorRules" (list $ "konnectivity"))) }}
{{- end }}
