{{- $service := .Values.apiServer.service }}
{{- /* The Service for internal and external clients. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.guardedMetadata" (dict
        "root" $ "name" "kube-apiserver" "custom" $service "isEarly" (eq $service.type "ClusterIP")) | nindent 2 }}
spec:
  {{- include "pilothouse.exposedServiceSpec" (dict "root" $ "name" "kube-apiserver" "service" $service) | nindent 2 }}
  ports:
    - name: https
      port: {{ $service.port }}
      targetPort: https
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
    {{- if include "pilothouse.sharesLoadBalancer" . }}
    {{- include "pilothouse.agentPort" . | nindent 4 }}
    {{- end }}
    {{- with $service.additionalPorts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
---
{{- /* Resolves to the ready replicas. Supervisors use it to check version skew. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.metadata" (dict
        "root" $ "name" "kube-apiserver" "suffix" "kube-apiserver-replicas") | nindent 2 }}
spec:
  clusterIP: None
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (dict "root" $ "name" "kube-apiserver") | nindent 4 }}
  ports:
    - {name: https, port: 6443, targetPort: https}
    - {name: health, port: 8686, targetPort: health}
---
{{- /* Resolves to all replicas, ready or not. API server supervisors use it to coordinate
       restarts. Controllers use it and check readiness themselves, because cluster DNS caches a
       negative answer for the Service above for up to 30 s after the first replica is ready. */}}
apiVersion: v1
kind: Service
metadata:
  {{- /* The deletion of konnectivity's Service looks like an uninstall, so this one stands in for it. */}}
  {{- $protects := include "pilothouse.hasKonnectivityLoadBalancer" . | empty | ternary "" "konnectivity-load-balancer" }}
  {{- include "pilothouse.guardedMetadata" (dict
        "root" $ "name" "kube-apiserver" "suffix" "kube-apiserver-addresses"
        "protects" $protects "isEarly" true) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (dict "root" $ "name" "kube-apiserver") | nindent 4 }}
  ports:
    - {name: https, port: 6443, targetPort: https}
{{- if include "pilothouse.hibernates" . }}
---
{{- /* Bypasses the port that wakes the API servers, for the control plane's own components. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.metadata" (dict
        "root" $ "name" "kube-apiserver" "suffix" "kube-apiserver-internal") | nindent 2 }}
spec:
  {{- include "pilothouse.serviceFamily" . | nindent 2 }}
  selector:
    {{- include "pilothouse.selector" (dict "root" $ "name" "kube-apiserver") | nindent 4 }}
  ports:
    - {name: https, port: 6443, targetPort: 6443}
{{- end }}
{{- if include "pilothouse.nodeProxyAddress" . }}
---
{{- /* The router's backend for the proxies on nodes. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "pilothouse.metadata" (dict
        "root" $ "name" "kube-apiserver" "suffix" "kube-apiserver-proxy") | nindent 2 }}
spec:
  {{- $internal := dict "type" "ClusterIP" "ipFamilies" $service.ipFamilies }}
  {{- include "pilothouse.exposedServiceSpec" (dict "root" $ "name" "kube-apiserver" "service" $internal) | nindent 2 }}
  ports:
    - {name: node-proxy, port: 6445, targetPort: node-proxy}
{{- end }}
