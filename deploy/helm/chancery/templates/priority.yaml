{{- $pods := dict }}
{{- if include "chancery.servers" . }}
{{- $_ := set $pods "chancery" (list .Release.Namespace .Values.server.priorityClassName) }}
{{- end }}
{{- if .Values.agent.enabled }}
{{- $_ := set $pods "chancery-agent" (list .Values.agent.namespace .Values.agent.priorityClassName) }}
{{- end }}
{{- range $name, $of := $pods }}
{{- if hasPrefix "system-" (last $of | default "") }}
---
# GKE admits a system priority class only in namespaces that have a quota for it. This one limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ $name }}-priority
  namespace: {{ first $of | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: [{{ last $of | quote }}]}
{{- end }}
{{- end }}
