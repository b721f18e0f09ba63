{{- if include "chancery.backup" . }}
{{- $backup := .Values.backup | default dict }}
{{- $namespace := include "chancery.backupNamespace" . }}
{{- if has $namespace (list .Release.Namespace .Values.stateNamespace .Values.agent.namespace) }}
{{- fail "backup.namespace must differ from the release's namespace, stateNamespace and agent.namespace" }}
{{- end }}
{{- if and (dig "createNamespace" true $backup) (not (include "chancery.leftBehind" (list . "Namespace" $namespace))) }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ quote $namespace }}
  labels: {{ include "chancery.labels" (list $ (dict "pod-security.kubernetes.io/enforce" "restricted" "chancery.dev/keep" "true")) }}
  annotations: {{- include "chancery.keep" . | nindent 4 }}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: chancery-backup
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-backup-read
  namespace: {{ .Values.stateNamespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-state, chancery-state-notes], verbs: [get]}
- {apiGroups: [""], resources: [secrets], resourceNames: {{ include "chancery.rowSecrets" . }}, verbs: [get]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [chancery-state], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-backup-write
  namespace: {{ quote $namespace }}
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [""], resources: [secrets], verbs: [get, list, create, delete]}
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-backup-latest], verbs: [update]}
{{- range $role, $in := dict "read" .Values.stateNamespace "write" $namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-backup-{{ $role }}
  namespace: {{ quote $in }}
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-backup-{{ $role }}}
subjects:
- kind: ServiceAccount
  name: chancery-backup
  namespace: {{ $.Release.Namespace | quote }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: chancery-backup
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  schedule: {{ dig "schedule" "17 * * * *" $backup | quote }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 900 # a pod that cannot start must not block later backups
      template:
        metadata:
          labels: {{ include "chancery.podLabels" (list . "server" "chancery-backup") }}
        spec:
          restartPolicy: Never
          serviceAccountName: chancery-backup
          automountServiceAccountToken: true
          imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
          {{- include "chancery.besideServer" (list . "chancery") | nindent 10 }}
          securityContext: {{ include "chancery.podSecurityContext" . }}
          containers:
          - name: backup
            {{- include "chancery.image" . | nindent 12 }}
            args:
            - bootstrap
            - backup
            - --trust-domain={{ .Values.trustDomain }}
            - --state-namespace={{ .Values.stateNamespace }}
            - --backup-namespace={{ $namespace }}
            - --keep={{ dig "keep" 48 $backup }}
            resources: {{ toJson .Values.server.resources }}
            securityContext: {{ include "chancery.securityContext" . }}
            volumeMounts:
            - {name: sealing-key, mountPath: /etc/chancery/sealing, readOnly: true}
          volumes:
          - name: sealing-key
            secret: {secretName: chancery-sealing-key, defaultMode: 0400}
{{- end }}
