{{- $linkerd := .Values.linkerd | default dict }}
{{- if and $linkerd.enabled $linkerd.installCRDs }}
{{- $labels := include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) | fromJson }}
{{- $keep := dict "labels" $labels "annotations" (include "chancery.keep" . | fromYaml) }}
{{- range .Files.Get "files/linkerd-crds.yaml" | replace "\r" "" | splitList "\n---\n" }}
{{- $crd := fromYaml . }}
{{- if not (include "chancery.leftBehind" (list $ $crd.kind $crd.metadata.name)) }}
---
{{ merge $crd (dict "metadata" $keep) | toYaml }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "chancery.linkerdProxies" . }}
---
# Headless, because a Linkerd proxy balances over the addresses that it resolves.
apiVersion: v1
kind: Service
metadata:
  name: chancery-linkerd
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: linkerd, port: {{ (include "chancery.serverPorts" . | fromJson).linkerd }}, targetPort: linkerd}
{{- end }}
