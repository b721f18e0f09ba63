{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
# Restores a backup, and stops an install or upgrade that would replace the CA or could not open it. These permissions
# are removed afterwards.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: chancery-prepare
  namespace: {{ .Release.Namespace | quote }}
  annotations: {{ toJson $hook }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-prepare
  annotations: {{ toJson $hook }}
rules:
# A Role cannot grant these, because the state's namespace may not exist yet.
- {apiGroups: [""], resources: [namespaces, secrets], verbs: [create]}
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-sealing-key, chancery-state-notes], verbs: [get]}
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-state], verbs: [get, patch]}
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-restore, chancery-backup-latest], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [chancery-roots], verbs: [get]}
- {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-chancery-0], verbs: [get]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [chancery-state], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-prepare
  annotations: {{ toJson $hook }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-prepare}
subjects:
- kind: ServiceAccount
  name: chancery-prepare
  namespace: {{ .Release.Namespace | quote }}
{{- with .Values.restoreFrom }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-prepare
  namespace: {{ $.Release.Namespace | quote }}
  annotations: {{ toJson $hook }}
rules:
- {apiGroups: [""], resources: [secrets], resourceNames: [{{ quote . }}], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-prepare
  namespace: {{ $.Release.Namespace | quote }}
  annotations: {{ toJson $hook }}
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
  name: chancery-prepare
  namespace: {{ .Release.Namespace | quote }}
  annotations: {{ merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed") $hook | toJson }}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: chancery-prepare
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      {{- include "chancery.scheduling" .Values.server | nindent 6 }}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532}
      containers:
      - name: prepare
        {{- include "chancery.image" . | nindent 8 }}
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
        resources: {{ toJson .Values.server.resources }}
        securityContext:
          {{- include "chancery.unprivileged" . | nindent 10 }}
