{{- /*
The Job restores a backup or recovers from a theft. It stops an install or upgrade that would replace the CA, could not open it, would lose
the key that signs, or would remove a feature in use (see guard.yaml). Under Helm it is a hook, whose permissions are
removed afterwards. In a rendered chart they stay. It can write only in the chart's namespaces, except during the first
Helm install.
*/}}
{{- define "chancery.prepareJob" -}}
{{- if include "chancery.rendered" . -}}
backoffLimit: 4 # its permissions may arrive after it starts
{{ include "chancery.failAtOnce" . }}
ttlSecondsAfterFinished: 600
{{- else -}}
backoffLimit: 0
{{- end }}
template:
  metadata:
    labels: {{ include "chancery.podLabels" (list . "server" "chancery-prepare") }}
  spec:
    restartPolicy: Never
    serviceAccountName: chancery-prepare
    imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
    {{- include "chancery.prepareScheduling" . | nindent 4 }}
    securityContext: {{ include "chancery.podSecurityContext" . }}
    containers:
    - name: prepare
      {{- include "chancery.image" . | nindent 6 }}
      args:
      - bootstrap
      - prepare
      - --trust-domain={{ .Values.trustDomain }}
      - --namespace={{ .Release.Namespace }}
      - --state-namespace={{ .Values.stateNamespace }}
      {{- if ne (include "chancery.backupNamespace" .) "chancery-backups" }}
      - --backup-namespace={{ include "chancery.backupNamespace" . }}
      {{- end }}
      {{- with .Values.restoreFrom }}
      - --restore-from={{ . }}
      {{- end }}
      {{- with .Values.recoverFrom }}
      - --recover-from={{ . }}
      {{- end }}
      {{- $config := include "chancery.serverConfig" . | fromYaml }}
      {{- $sources := pick $config "issuer" "parent" "keys" "previous" "rotation" }}
      env:
      - {name: CHANCERY_SOURCES, value: {{ toJson $sources | toJson }}}
      - {name: CHANCERY_PLAN, value: {{ include "chancery.plan" . | toJson }}}
      resources: {{ toJson .Values.server.resources }}
      securityContext: {{ include "chancery.securityContext" . }}
      {{- with include "chancery.issuerMounts" . }}
      volumeMounts: {{- trim . | nindent 6 }}
    volumes: {{- include "chancery.issuerVolumes" $ | trim | nindent 4 }}
      {{- end }}
{{- end }}

{{- define "chancery.prepareInRelease" -}}
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-sealing-key, chancery-restore], verbs: [get]}
- {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-chancery-0], verbs: [get]}
{{- end }}

{{- define "chancery.prepareInState" -}}
- {apiGroups: [""], resources: [secrets], verbs: [create]}
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-state], verbs: [get, patch]}
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-state-notes], verbs: [get]}
{{- if or .Values.restoreFrom .Values.recoverFrom }}
- {apiGroups: [""], resources: [secrets], resourceNames: {{ include "chancery.rowSecrets" . }}, verbs: [get, patch]}
{{- end }}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [chancery-state], verbs: [get]}
{{- end }}

{{- if include "chancery.servers" . }}
{{- $rendered := include "chancery.rendered" . }}
{{- $spec := include "chancery.prepareJob" . }}
{{- $name := "chancery-prepare" }}
{{- $annotations := dict "helm.sh/hook" "pre-install,pre-upgrade" }}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $job := merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed") $annotations }}
{{- $bound := ternary (list .Release.Namespace) list (not (empty (or .Values.restoreFrom .Values.recoverFrom))) }}
{{- $scoped := or $rendered (and .Release.IsUpgrade (lookup "v1" "Namespace" "" .Values.stateNamespace)) }}
{{- if $scoped }}
{{- $bound = uniq (list .Release.Namespace .Values.stateNamespace) }}
{{- end }}
{{- if $rendered }}
{{- /* A Job is immutable, so another spec needs another name. Argo CD waits for it before applying the rest. */}}
{{- $name = printf "%s-%.8s" $name (sha256sum $spec) }}
{{- $annotations = dict "argocd.argoproj.io/sync-wave" "-2" }}
{{- $job = dict "argocd.argoproj.io/sync-wave" "-1" "argocd.argoproj.io/hook" "Sync" }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: chancery-prepare
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-prepare
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
rules:
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-backup-latest], verbs: [get]}
{{ include "chancery.guardRules" . }}
{{- if and (or $rendered .Release.IsUpgrade) (include "chancery.admin" .) (include "chancery.serverConfig" . | fromYaml | keys | has "mesh") }}
# As a viewer, the Job asks the running servers for outdated proxies.
{{ include "chancery.sessionRules" (list . "view") }}
{{- end }}
{{- if $rendered }}
- {apiGroups: [""], resources: [namespaces], resourceNames: [{{ quote .Values.stateNamespace }}], verbs: [get]}
{{- else if not $scoped }}
# A Role cannot grant these, because the state's namespace may not exist yet.
- {apiGroups: [""], resources: [namespaces], verbs: [create]}
{{ include "chancery.prepareInState" . }}
{{ include "chancery.prepareInRelease" . }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-prepare
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-prepare}
subjects:
- kind: ServiceAccount
  name: chancery-prepare
  namespace: {{ .Release.Namespace | quote }}
{{- range $bound }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-prepare
  namespace: {{ quote . }}
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
rules:
{{- if eq . $.Values.stateNamespace }}
{{ include "chancery.prepareInState" $ }}
{{- end }}
{{- if eq . $.Release.Namespace }}
{{- if $scoped }}
- {apiGroups: [""], resources: [secrets], verbs: [create]}
{{ include "chancery.prepareInRelease" $ }}
{{- end }}
{{- with $.Values.recoverFrom }}
- {apiGroups: [""], resources: [secrets], resourceNames: [{{ quote . }}, chancery-sealing-key], verbs: [get, patch]}
{{- end }}
{{- with $.Values.restoreFrom }}
- {apiGroups: [""], resources: [secrets], resourceNames: [{{ quote . }}], verbs: [get, patch]}
- {apiGroups: [""], resources: [secrets], resourceNames: {{ include "chancery.restoreParts" $ }}, verbs: [get]}
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-prepare
  namespace: {{ quote . }}
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-prepare}
subjects:
- kind: ServiceAccount
  name: chancery-prepare
  namespace: {{ $.Release.Namespace | quote }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $ (dict "app.kubernetes.io/name" "chancery-prepare")) }}
  annotations: {{ toJson $job }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
