{{- $remote := .Values.remoteServers | default dict }}
{{- if include "chancery.servers" . }}
{{- if or $remote.addresses $remote.injectionURL }}
{{- fail "remoteServers is for a cluster without servers; set server.enabled=false" }}
{{- end }}
{{- else }}
{{- if not $remote.addresses }}
{{- fail "server.enabled=false needs remoteServers.addresses, such as {ca.example.org:8443}" }}
{{- else if and (include "chancery.injection" .) (not $remote.injectionURL) }}
{{- fail "injection without servers needs remoteServers.injectionURL, such as https://ca.example.org:10250" }}
{{- else if or (.Values.istio).enabled .Values.remoteClusters .Values.restoreFrom .Values.recoverFrom }}
{{- fail "istio.enabled, remoteClusters, restoreFrom and recoverFrom need server.enabled" }}
{{- else if lookup "apps/v1" "StatefulSet" .Release.Namespace "chancery" }}
{{- fail "server.enabled=false would delete this cluster's servers; uninstall the release first if you mean that" }}
{{- end }}
# The remote servers read this cluster with the token that Kubernetes puts here.
apiVersion: v1
kind: Secret
metadata:
  name: chancery-remote-token
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {kubernetes.io/service-account.name: chancery}
type: kubernetes.io/service-account-token
{{- end }}
