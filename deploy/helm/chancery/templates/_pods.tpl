{{/* Parts of pod templates. */}}

{{/* Empty for false. */}}
{{- define "chancery.openshift" -}}
{{- $on := .Values.openshift }}
{{- if not (kindIs "bool" $on) }}{{ $on = .Capabilities.APIVersions.Has "security.openshift.io/v1" }}{{ end }}
{{- if $on }}true{{ end }}
{{- end }}

{{/* Takes a list of defaults and overrides, and returns JSON. An override replaces its whole top-level key. */}}
{{- define "chancery.override" -}}
{{- $result := deepCopy (first .) }}
{{- range $key, $value := last . | default dict }}{{ $_ := set $result $key $value }}{{ end }}
{{- toJson $result }}
{{- end }}

{{/* Takes a list of the root context and of further labels, and returns an object's labels. The later ones win. */}}
{{- define "chancery.labels" -}}
{{- $root := first . }}
{{- $all := dict "app.kubernetes.io/name" "chancery" "app.kubernetes.io/instance" $root.Release.Name
  "app.kubernetes.io/part-of" "chancery" "app.kubernetes.io/managed-by" $root.Release.Service
  "app.kubernetes.io/version" ($root.Chart.AppVersion | default $root.Chart.Version | replace "+" "_")
  "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") }}
{{- range prepend (rest .) $root.Values.commonLabels }}
{{- range $key, $value := . }}{{ $_ := set $all $key (toString $value) }}{{ end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/*
Takes a list of the root context, "server" or "agent", and an application's name, which selectors need and so cannot be
overridden. Pods lack the chart's version, so that a new one alone restarts nothing.

Linkerd's injector cannot start without a server, and in HA mode no pod is admitted without that injector. Its webhook
exempts the components of Linkerd's control plane, so the pods are labeled as one.
*/}}
{{- define "chancery.podLabels" -}}
{{- $own := (get (first .).Values (index . 1)).podLabels }}
{{- $all := include "chancery.labels" (list (first .) $own (dict "app.kubernetes.io/name" (last .))) | fromJson }}
{{- if not (hasKey (merge dict ($own | default dict) ((first .).Values.commonLabels | default dict)) "app.kubernetes.io/version") }}
{{- $all = omit $all "app.kubernetes.io/version" }}
{{- end }}
{{- if include "chancery.linkerdProxies" (first .) }}
{{- $_ := set $all "linkerd.io/control-plane-component" "chancery" }}
{{- end }}
{{- omit $all "helm.sh/chart" | toJson }}
{{- end }}

{{/* For servers and Jobs. OpenShift assigns IDs from the namespace's range, and rejects others. */}}
{{- define "chancery.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* Always would make the log's key group-readable, which the server rejects. */}}
{{- $_ := set $context "fsGroupChangePolicy" "OnRootMismatch" }}
{{- if not (include "chancery.openshift" .) }}
{{- range list "runAsUser" "runAsGroup" "fsGroup" }}{{ $_ := set $context . 65532 }}{{ end }}
{{- end }}
{{- include "chancery.override" (list $context .Values.server.podSecurityContext) }}
{{- end }}

{{- define "chancery.unprivileged" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* For the containers of servers and Jobs. */}}
{{- define "chancery.securityContext" -}}
{{- include "chancery.override" (list (include "chancery.unprivileged" . | fromYaml) .Values.server.securityContext) }}
{{- end }}

{{/* Takes .Values.server or .Values.agent. */}}
{{- define "chancery.scheduling" -}}
enableServiceLinks: false
priorityClassName: {{ .priorityClassName | default "" | quote }}
nodeSelector: {{ toJson .nodeSelector }}
tolerations: {{ toJson .tolerations }}
{{- end }}

{{/*
Jobs run where servers may, but not in a system class: a hook runs before the ResourceQuota that GKE requires. A pod
that can read the sealing key must use chancery.besideServer instead. Returns JSON.
*/}}
{{- define "chancery.jobPlacement" -}}
{{- $server := .Values.server }}
{{- if hasPrefix "system-" ($server.priorityClassName | default "") }}
{{- $server = omit $server "priorityClassName" }}
{{- end }}
{{- $spec := include "chancery.scheduling" $server | fromYaml }}
{{- with ($server.affinity).nodeAffinity }}{{ $_ := set $spec "affinity" (dict "nodeAffinity" .) }}{{ end }}
{{- toJson $spec }}
{{- end }}

{{- define "chancery.jobScheduling" -}}
{{- include "chancery.jobPlacement" . | fromJson | toYaml }}
{{- end }}

{{/* Empty for false. */}}
{{- define "chancery.colocateJobs" -}}
{{- if ne (toString .Values.server.colocateJobs) "false" }}true{{ end }}
{{- end }}

{{/*
Takes a list of the root context and of applications' names, and requires a node with a pod of one of them. Root on a
node can read the Secrets and tokens of its pods. If the list has the pod's own application and no such pod has a node
yet, Kubernetes waives the requirement.
*/}}
{{- define "chancery.besideServer" -}}
{{- $spec := include "chancery.jobPlacement" (first .) | fromJson }}
{{- if include "chancery.colocateJobs" (first .) }}
{{- $names := dict "key" "app.kubernetes.io/name" "operator" "In" "values" (rest .) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchExpressions" (list $names)) }}
{{- $required := dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) }}
{{- $_ := set $spec "affinity" (set ($spec.affinity | default dict) "podAffinity" $required) }}
{{- $cordon := dict "key" "node.kubernetes.io/unschedulable" "operator" "Exists" "effect" "NoSchedule" }}
{{- if not (has "chancery-prepare" (rest .)) }}{{/* which may run without a server, and then on no cordoned node */}}
{{- $_ := set $spec "tolerations" (append ($spec.tolerations | default list) $cordon) }}
{{- end }}
{{- end }}
{{- toYaml $spec }}
{{- end }}

{{/*
Places chancery-prepare. If Helm can see servers on ready nodes, it names those nodes, whatever the new values select:
an upgrade may be moving the servers away from them. If all their nodes are lost, the Job runs where their successors
will. Otherwise the scheduler decides whether there is a server.
*/}}
{{- define "chancery.prepareScheduling" -}}
{{- $placed := false }}
{{- $terms := list }}
{{- $tolerations := list }}
{{- if include "chancery.colocateJobs" . }}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- /* A node can give any label to a mirror pod, but no service account. */}}
{{- $server := eq ($pod.spec.serviceAccountName | default "") "chancery" }}
{{- if and $server $pod.spec.nodeName (not (has ($pod.status).phase (list "Succeeded" "Failed"))) }}
{{- $placed = true }}
{{- $node := lookup "v1" "Node" "" $pod.spec.nodeName }}
{{- range ($node.status).conditions }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- $name := dict "key" "metadata.name" "operator" "In" "values" (list $pod.spec.nodeName) }}
{{- $terms = append $terms (dict "matchFields" (list $name)) }}
{{- $tolerations = concat $tolerations ($pod.spec.tolerations | default list) }}
{{- range ($node.spec).taints }}
{{- if eq .effect "NoSchedule" }}
{{- $tolerations = append $tolerations (dict "key" .key "operator" "Exists" "effect" .effect) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if $terms }}
{{- $spec := omit (include "chancery.jobPlacement" . | fromJson) "nodeSelector" }}
{{- $required := dict "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" (uniq $terms)) }}
{{- $_ := set $spec "affinity" (dict "nodeAffinity" $required) }}
{{- toYaml (set $spec "tolerations" (uniq $tolerations)) }}
{{- else if $placed }}
{{- include "chancery.jobScheduling" . }}
{{- else }}
{{- include "chancery.besideServer" (list . "chancery" "chancery-prepare") }}
{{- end }}
{{- end }}

{{/* Takes .Values.server or .Values.agent. */}}
{{- define "chancery.env" -}}
env: {{ .env | default list | toJson }}
envFrom: {{ .envFrom | default list | toJson }}
{{- end }}

{{- define "chancery.serverAffinity" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
  - weight: 100
    podAffinityTerm:
      topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels: {app.kubernetes.io/name: chancery}
{{- end }}

{{/* Fargate and virtual nodes run no DaemonSets, so an agent would stay Pending there. */}}
{{- define "chancery.agentAffinity" -}}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
    - matchExpressions:
      - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
      - {key: type, operator: NotIn, values: [virtual-kubelet]}
{{- end }}

{{/* Continues a list of arguments with the logging flags that differ from the defaults. */}}
{{- define "chancery.logFlags" -}}
{{- range $key, $default := dict "level" "info" "format" "text" }}
{{- $value := get ($.Values.logging | default dict) $key | default $default }}
{{- if ne $value $default }}, --log-{{ $key }}={{ $value }}{{ end }}
{{- end }}
{{- end }}
