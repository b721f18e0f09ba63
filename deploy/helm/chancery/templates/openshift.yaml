{{- if and .Values.agent.enabled (include "chancery.openshift" .) }}
# Only the agents need more than the default security context constraints.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-agent-scc
  namespace: {{ .Values.agent.namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:openshift:scc:privileged"}
subjects:
- kind: ServiceAccount
  name: chancery-agent
  namespace: {{ .Values.agent.namespace | quote }}
{{- end }}
