{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: chancery}
  policyTypes: [Ingress, Egress]
  ingress:
  - ports: [{protocol: TCP, port: 8443}] # callers are authenticated
  {{- if include "chancery.linkerdProxies" . }}
  - ports: [{protocol: TCP, port: 8080}] # callers are authenticated
  {{- end }}
  {{- if include "chancery.webhook" . }}
  - ports: [{protocol: TCP, port: 9444}] # no selector can name the API server, and the responses hold no secret
  {{- end }}
  {{- if include "chancery.injection" . }}
  - ports: [{protocol: TCP, port: 9445}] # no selector can name the API server, and the responses hold no secret
  {{- end }}
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.networkPolicy.metricsNamespace | quote }}}
    ports: [{protocol: TCP, port: 9443}]
  egress:
  - ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
    {{- range .Values.networkPolicy.egressPorts }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
{{- if .Values.agent.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chancery-agent
  namespace: {{ .Values.agent.namespace | quote }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: chancery-agent}
  policyTypes: [Ingress]
  ingress:
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.networkPolicy.metricsNamespace | quote }}}
    ports: [{protocol: TCP, port: 9444}]
{{- end }}
{{- end }}
