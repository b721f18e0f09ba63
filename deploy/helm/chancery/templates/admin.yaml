{{- /* Takes (list . VERB). What a client needs for a session with the servers, in the role that the verb stands for. */}}
{{- define "chancery.sessionRules" -}}
{{- $pods := list }}
{{- range until (int (first .).Values.server.replicas) }}
{{- $pods = append $pods (printf "chancery-%d" .) }}
{{- end }}
{{- $roots := (include "chancery.serverConfig" (first .) | fromYaml).publishing.configMaps.name -}}
- {apiGroups: [admin.chancery.dev], resources: [servers], verbs: [{{ last . }}]}
- {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create]}
- {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], resourceNames: [chancery-viewer], verbs: [get]}
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [chancery], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ quote $roots }}], verbs: [get]}
- {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get]}
- {apiGroups: [""], resources: [pods/portforward], resourceNames: {{ toJson $pods }}, verbs: [get, create]}
{{- end }}

{{- if include "chancery.admin" . }}
{{- $roots := (include "chancery.serverConfig" . | fromYaml).publishing.configMaps.name }}
{{- $admin := .Values.admin | default dict }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-server-sessions
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [get]}
- {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-server-sessions
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-server-sessions}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
{{- $verbs := dict "viewer" "view" "admin" "administer" }}
{{- $scoped := dict "users" list "groups" list }}
{{- range (.Values.server.config).scopes }}
{{- $_ := set $verbs "scoped" "manage" }}
{{- $_ = set $scoped "users" (concat $scoped.users (.kubernetesUsers | default list) | uniq) }}
{{- $_ = set $scoped "groups" (concat $scoped.groups (.kubernetesGroups | default list) | uniq) }}
{{- end }}
{{- range $role, $verb := $verbs }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-{{ $role }}
  labels: {{ include "chancery.labels" (list $) }}
  {{- if eq $role "viewer" }}
  annotations: # kubectl chancery finds the release by these
    chancery.dev/namespace: {{ $.Release.Namespace | quote }}
    chancery.dev/roots: {{ $roots | quote }}
    {{- if include "chancery.injection" $ }}
    chancery.dev/injects: "true"
    {{- end }}
  {{- end }}
rules:
{{ include "chancery.sessionRules" (list $ $verb) }}
{{- if ne $role "scoped" }}{{/* for `doctor` */}}
- {apiGroups: [batch], resources: [cronjobs], resourceNames: [chancery-backup], verbs: [get]}
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
  resourceNames: [chancery-keep]
  verbs: [get]
{{- end }}
{{- $bound := get $admin (printf "%ss" $role) | default dict }}
{{- if eq $role "scoped" }}{{ $bound = $scoped }}{{ end }}
{{- if or $bound.users $bound.groups }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-{{ $role }}-from-values
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-{{ $role }}}
subjects:
{{- range $bound.users }}
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: {{ quote . }}}
{{- end }}
{{- range $bound.groups }}
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: {{ quote . }}}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
