{{- /* The permissions to restart pods: in the listed namespaces, or else in all. */}}
{{- $group := (include "chancery.serverConfig" . | fromYaml).restarts }}
{{- if and (.Values.restarts).enabled (eq (($group).cluster | default .Values.cluster.name) .Values.cluster.name) }}
{{- range $namespace := ($group).namespaces | default (list "") | uniq }}
{{- $kind := ternary "ClusterRole" "Role" (empty $namespace) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: chancery-server-restarts
  {{- with $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [""], resources: [pods/eviction, events], verbs: [create]}
# For the number of pods that a workload should have.
- {apiGroups: [apps], resources: [deployments, replicasets, statefulsets, daemonsets], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: chancery-server-restarts
  {{- with $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: chancery-server-restarts}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- end }}
