{{- if not (include "pilothouse.hasExternalEtcd" .) }}
{{- /* The Service for clients. It routes to ready members. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "etcd") | nindent 2 }}
spec:
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (dict "root" $ "name" "etcd") | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
{{- /* Gives each member a DNS name before it is ready: members need each other to become ready. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.metadata" (dict "root" $ "name" "etcd" "suffix" "etcd-peers") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (dict "root" $ "name" "etcd") | nindent 4 }}
  ports:
    - {name: peer, port: 2380, targetPort: peer}
    - {name: health, port: 8686, targetPort: health}
{{- end }}
