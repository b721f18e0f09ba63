{{- /* The permissions of parents and key stores. The names differ from those in the guides, which users may own. */}}
{{- define "chancery.sourceRole" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .name }}
  namespace: {{ quote .namespace }}
  labels: {{ .labels }}
rules:
- {apiGroups: [{{ quote .group }}], resources: [{{ .resource }}], verbs: [create, get, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .name }}
  namespace: {{ quote .namespace }}
  labels: {{ .labels }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: {{ quote .servers }}
{{- end }}

{{- if include "chancery.servers" . }}
{{- $config := include "chancery.serverConfig" . | fromYaml }}
{{- $previous := $config.previous | default dict }}
{{- $role := dict "servers" .Release.Namespace "labels" (include "chancery.labels" (list .)) }}

{{- $parents := list ($config.parent).certManager ($previous.parent).certManager }}
{{- range include "chancery.inClusterNamespaces" $parents | fromJsonArray }}
{{- $rule := dict "name" "chancery-server-parent" "group" "cert-manager.io" "resource" "certificaterequests" }}
{{- include "chancery.sourceRole" (merge $rule $role (dict "namespace" .)) }}
{{- end }}

{{- /* The Role covers every Secret in its namespace, so it is not given where others are known to be. */}}
{{- $shared := list .Release.Namespace .Values.stateNamespace .Values.agent.namespace "default" "kube-system" }}
{{- $shared = append $shared (include "chancery.backupNamespace" .) }}
{{- $stores := list ($config.keys).secrets ($previous.keys).secrets }}
{{- range include "chancery.inClusterNamespaces" $stores | fromJsonArray }}
{{- if not (has . $shared) }}
{{- /* Helm refuses to install over a namespace that it does not own. */}}
{{- $found := (lookup "v1" "Namespace" "" .).metadata }}
{{- $owner := ($found).annotations | default dict }}
{{- $owner = list (get $owner "meta.helm.sh/release-namespace") (get $owner "meta.helm.sh/release-name") }}
{{- if or (not $found) (deepEqual $owner (list $.Release.Namespace $.Release.Name)) }}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {{ quote . }}
  labels: {{ include "chancery.labels" (list $ (dict "pod-security.kubernetes.io/enforce" "restricted" "chancery.dev/keep" "true")) }}
  annotations: {{- include "chancery.keep" $ | nindent 4 }}
{{- end }}
{{- $rule := dict "name" "chancery-server-keys" "group" "" "resource" "secrets" }}
{{- include "chancery.sourceRole" (merge $rule $role (dict "namespace" .)) }}
{{- end }}
{{- end }}
{{- end }}
