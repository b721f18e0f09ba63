{{- /*
These Jobs refuse to remove a feature that is in use. Helm runs the hooks of the revision that it rolls back to, so each
revision describes what it provides, and the Job compares that with the cluster. With servers, chancery-prepare does the
same for an upgrade. They also refuse a config that cannot start, and a rollback to a release that cannot read the state.
*/}}

{{- /* The JSON of a Plan of kube/dependents. deploy/preflight derives the same from the values. */}}
{{- define "chancery.plan" -}}
{{- $target := dict "injects" (not (empty (include "chancery.injection" .))) }}
{{- if include "chancery.servers" . }}
{{- $config := include "chancery.serverConfig" . | fromYaml }}
{{- $_ := set $target "server" $config }}
{{- $_ = set $target "external" (not (empty (.Values.server.externalService).type)) }}
{{- else if include "chancery.certManager" . }}
{{- $_ := set $target "certificates" true }}
{{- end }}
{{- if .Values.agent.enabled }}
{{- $affinity := include "chancery.agentAffinity" . | fromYaml }}
{{- $agent := pick (include "chancery.override" (list $affinity .Values.agent.affinity) | fromJson) "nodeAffinity" }}
{{- $_ := set $agent "config" (include "chancery.agentConfig" . | fromYaml) }}
{{- if (.Values.spire).csiDriver }}{{ $_ = set $agent "spiffeDriver" true }}{{ end }}
{{- $_ = set $target "agent" (merge $agent (pick .Values.agent "nodeSelector" "tolerations")) }}
{{- end }}
{{- $plan := dict "namespace" .Release.Namespace "agentNamespace" .Values.agent.namespace "target" $target }}
{{- if include "chancery.servers" . }}{{ $_ := set $plan "stateNamespace" .Values.stateNamespace }}{{ end }}
{{- toJson (merge $plan (dict "release" .Release.Name "force" (.Values.force | default ""))) }}
{{- end }}

{{- define "chancery.guardRules" -}}
- {apiGroups: [""], resources: [pods, nodes], verbs: [list]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [chancery, chancery-agent, chancery-roots], verbs: [get]}
- {apiGroups: [""], resources: [services], resourceNames: [chancery-external], verbs: [get]}
- {apiGroups: [storage.k8s.io], resources: [csidrivers], resourceNames: [csi.chancery.dev], verbs: [get]}
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [chancery-inject]
  verbs: [get]
{{- end }}

{{- /* A retry does not mend a config. */}}
{{- define "chancery.failAtOnce" -}}
podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [2]}}]}
{{- end }}

{{- /* Takes (list . COMMAND). */}}
{{- define "chancery.guardJob" -}}
{{- $command := last . }}
{{- with first . -}}
{{- $plan := include "chancery.plan" . }}
{{- if eq $command "uninstall" }}{{ $plan = omit (fromJson $plan) "target" | toJson }}{{ end -}}
backoffLimit: {{ if include "chancery.rendered" . }}4{{ else }}0{{ end }} # as for chancery-prepare
{{ include "chancery.failAtOnce" . }}
ttlSecondsAfterFinished: 600
template:
  metadata:
    labels: {{ include "chancery.podLabels" (list . "server" "chancery-guard") }}
  spec:
    restartPolicy: Never
    serviceAccountName: chancery-guard
    imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
    {{- include "chancery.jobScheduling" . | nindent 4 }}
    securityContext: {{ include "chancery.podSecurityContext" . }}
    containers:
    - name: guard
      {{- include "chancery.image" . | nindent 6 }}
      args: [bootstrap, guard, {{ $command }}]
      env: [{name: CHANCERY_PLAN, value: {{ toJson $plan }}}]
      resources: {{ toJson .Values.server.resources }}
      securityContext: {{ include "chancery.securityContext" . }}
{{- end }}
{{- end }}

{{- $rendered := include "chancery.rendered" . }}
{{- $hooks := dict }}
{{- if not $rendered }}{{ $hooks = dict "rollback" "pre-rollback" "uninstall" "pre-delete" }}{{ end }}
{{- if not (include "chancery.servers" .) }}{{ $_ := set $hooks "upgrade" "pre-upgrade" }}{{ end }}
{{- if $hooks }}
{{- $annotations := dict "helm.sh/hook" (values $hooks | sortAlpha | join ",") }}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- /* Argo CD prunes in the reverse order of the waves, so no wave of the phase Sync is certain to come first. */}}
{{- if $rendered }}{{ $annotations = dict "argocd.argoproj.io/sync-wave" "-2" "argocd.argoproj.io/hook" "PreSync" }}{{ end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: chancery-guard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-guard
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
rules:
{{ include "chancery.guardRules" . }}
{{- if include "chancery.servers" . }}
# For the state's format. A Role would fail an uninstall whose state is gone. The Job cannot read the sealing key.
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-state, chancery-state-notes], verbs: [get]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [chancery-state], verbs: [get]}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-guard
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson $annotations }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-guard}
subjects:
- kind: ServiceAccount
  name: chancery-guard
  namespace: {{ .Release.Namespace | quote }}
{{- range $command, $hook := $hooks }}
{{- $spec := include "chancery.guardJob" (list $ $command) }}
{{- $name := print "chancery-guard-" $command }}
{{- $job := dict "helm.sh/hook" $hook "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- $job = merge $job $annotations }}
{{- if $rendered }}
{{- $name = printf "%s-%.8s" $name (sha256sum $spec) }}
{{- $job = dict "argocd.argoproj.io/sync-wave" "-1" "argocd.argoproj.io/hook" "PreSync" }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $ (dict "app.kubernetes.io/name" "chancery-guard")) }}
  annotations: {{ toJson $job }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
{{- end }}
