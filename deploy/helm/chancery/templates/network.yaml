{{- if .Values.networkPolicy.enabled }}
{{- $ports := include "chancery.serverPorts" . | fromJson }}
{{- if include "chancery.servers" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: chancery}
  policyTypes: [Ingress, Egress]
  ingress:
  # These listeners authenticate their callers or serve no secret, and no selector can name the API server. A port's
  # name also covers the pods that still have another number during a rolling update.
  {{- range $name, $port := pick $ports "grpc" "linkerd" "webhook" "inject" "bundle" }}
  - ports: [{protocol: TCP, port: {{ $port }}}, {protocol: TCP, port: {{ $name }}}]
  {{- end }}
  {{- range .Values.networkPolicy.extraIngress }}
  - {{ toJson . }}
  {{- end }}
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.networkPolicy.metricsNamespace | quote }}}
    ports: [{protocol: TCP, port: {{ $ports.metrics }}}]
  egress:
  - ports:
    {{- range include "chancery.dnsPorts" . | fromJsonArray }}
    - {protocol: UDP, port: {{ . }}}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
    {{- range include "chancery.egressPorts" . | fromJsonArray }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
  - to: [{podSelector: {matchLabels: {app.kubernetes.io/name: chancery}}}] # any replica answers for all
    ports: [{protocol: TCP, port: {{ $ports.grpc }}}]
  {{- range .Values.networkPolicy.extraEgress }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
{{- if .Values.agent.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chancery-agent
  namespace: {{ .Values.agent.namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: chancery-agent}
  policyTypes: [Ingress]
  ingress:
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.networkPolicy.metricsNamespace | quote }}}
    ports: [{protocol: TCP, port: {{ include "chancery.agentMetricsPort" . }}}]
{{- end }}
{{- end }}
