{{- if and (.Values.jwt).enabled ((.Values.jwt).config).issuer (include "chancery.servers" .) }}
{{- $port := (include "chancery.serverPorts" . | fromJson).oidc }}
apiVersion: v1
kind: Service
metadata:
  name: chancery-oidc
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: http, port: 8081, targetPort: {{ $port }}}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chancery-oidc
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: chancery}
  policyTypes: [Ingress]
  ingress:
  - ports: [{protocol: TCP, port: {{ $port }}}] # public keys only
{{- end }}
{{- end }}
