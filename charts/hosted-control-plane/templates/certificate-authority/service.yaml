apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "certificate-authority") | nindent 2 }}
spec:
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (dict "root" $ "name" "certificate-authority") | nindent 4 }}
  ports:
    - {name: https, port: 8443, targetPort: https}
