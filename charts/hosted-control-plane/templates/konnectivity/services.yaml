{{- if .Values.konnectivity.enabled }}
{{- if not (include "pilothouse.sharesLoadBalancer" .) }}
{{- $service := include "pilothouse.konnectivityService" . | fromYaml }}
{{- /* The Service for agents. An agent reconnects until it has met every server, so the Service must
       have no session affinity and no local traffic policy. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.exposedMetadata" (list $ "konnectivity" $service) | nindent 2 }}
spec:
  {{- include "pilothouse.exposedServiceSpec" (list $ "konnectivity" $service) | nindent 2 }}
  ports:
    {{- include "pilothouse.agentPort" . | nindent 4 }}
---
{{- end }}
{{- /* Resolves to all servers, including terminating ones. Supervisors probe each server. */}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pilothouse.name" (list $ "konnectivity-addresses") }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pilothouse.labels" (list $ "konnectivity") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (list $ "konnectivity") | nindent 4 }}
  ports:
    - {name: tunnel, port: 8131, targetPort: tunnel}
{{- end }}
