{{- $monitoring := .Values.monitoring | default dict }}
{{- if $monitoring.enabled }}
{{- $labels := $monitoring.labels | default dict }}
{{- $port := (include "chancery.serverPorts" . | fromJson).metrics }}
{{- $targets := list (dict "job" "chancery-server" "app" "chancery" "namespace" .Release.Namespace "port" $port) }}
{{- if not (include "chancery.servers" .) }}{{ $targets = list }}{{ end }}
{{- if .Values.agent.enabled }}
{{- $port = include "chancery.agentMetricsPort" . }}
{{- $agents := dict "job" "chancery-agent" "app" "chancery-agent" "namespace" .Values.agent.namespace "port" $port }}
{{- $targets = append $targets $agents }}
{{- end }}
{{- range $targets }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .job }}-metrics
  namespace: {{ .namespace | quote }}
  labels: {{ include "chancery.labels" (list $ (dict "chancery.dev/job" .job)) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # the metrics of an unready pod say why it is unready
  selector: {app.kubernetes.io/name: {{ .app }}}
  ports:
  - {name: metrics, port: {{ .port }}, targetPort: metrics}
{{- if $.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/ServiceMonitor" }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .job }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $ $labels) }}
spec:
  jobLabel: chancery.dev/job
  namespaceSelector:
    matchNames: [{{ .namespace | quote }}]
  selector:
    matchLabels: {chancery.dev/job: {{ .job }}}
  endpoints:
  - port: metrics
    interval: {{ $monitoring.interval | default "30s" }}
    relabelings:
    - {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}
    - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
{{- end }}

{{- $alerts := $monitoring.alerts | default dict }}
{{- $disabled := $alerts.disabled | default list }}
{{- if not .Values.agent.enabled }}
{{- $disabled = append $disabled "ChanceryAgentsAbsent" }}
{{- end }}
{{- if not (include "chancery.servers" .) }}
{{- $disabled = append $disabled "ChanceryServersAbsent" }}
{{- end }}
{{- $unknown := $disabled }}
{{- $findings := "chancery_findings{code!=" }}
{{- $ignoring := $findings }}
{{- range $alerts.ignoredFindings }}
{{- $ignoring = printf "%s%q, code!=" $ignoring . }}
{{- end }}
{{- $groups := list }}
{{- range $group := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- $rules := list }}
{{- range $rule := $group.rules }}
{{- $unknown = without $unknown $rule.alert }}
{{- if not (has $rule.alert $disabled) }}
{{- $_ := mergeOverwrite $rule.labels ($alerts.labels | default dict) }}
{{- $_ := set $rule "expr" (replace $findings $ignoring $rule.expr) }}
{{- with $alerts.runbookURL }}
{{- $_ := set $rule.annotations "runbook_url" (printf "%s#%s" . (lower $rule.alert)) }}
{{- end }}
{{- $rules = append $rules $rule }}
{{- end }}
{{- end }}
{{- if $rules }}
{{- $groups = append $groups (dict "name" $group.name "rules" $rules) }}
{{- end }}
{{- end }}
{{- with $unknown }}
{{- fail (printf "monitoring.alerts.disabled: no alert is named %s; see docs/reference/alerts.md" (join ", " .)) }}
{{- end }}
{{- if and (dig "enabled" true $alerts) (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/PrometheusRule") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $ $labels) }}
spec:
  groups: {{- toYaml $groups | nindent 2 }}
{{- end }}

{{- $dashboard := $monitoring.dashboard | default dict }}
{{- if dig "enabled" true $dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: chancery-dashboard
  namespace: {{ $dashboard.namespace | default .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $ ($dashboard.labels | default (dict "grafana_dashboard" "1"))) }}
  annotations: {{ $dashboard.annotations | default dict | toJson }}
data:
  chancery.json: |
    {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
{{- end }}
