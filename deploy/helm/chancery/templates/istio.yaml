{{- $publishing := (include "chancery.serverConfig" . | fromYaml).publishing }}
{{- if hasKey $publishing "istio" }}
{{- $namespace := $publishing.istio.namespace | default "istio-system" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-istio
  namespace: {{ $namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [""], resources: [secrets], resourceNames: [istiod-tls], verbs: [list, watch, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-istio
  namespace: {{ $namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-istio}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
{{- end }}
