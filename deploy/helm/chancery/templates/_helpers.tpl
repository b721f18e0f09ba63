{{/* Object names are fixed: a cluster has one CSI driver, and the plain manifests use the same names. */}}

{{- define "chancery.image" -}}
image: {{ required "image is required: build one with `make image` and pass --set image=NAME" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* These are empty for false. Any group may be missing: Helm drops the defaults of a key that has no entries. */}}
{{- define "chancery.linkerdProxies" -}}
{{- $linkerd := .Values.linkerd | default dict }}
{{- if and $linkerd.enabled (dig "proxies" true $linkerd) (include "chancery.servers" .) }}true{{ end }}
{{- end }}

{{- define "chancery.linkerdStatus" -}}
{{- $linkerd := .Values.linkerd | default dict }}
{{- if and $linkerd.enabled (dig "writeStatus" true $linkerd) }}true{{ end }}
{{- end }}

{{- define "chancery.webhook" -}}
{{- or (include "chancery.policyWebhook" .) (include "chancery.volumeWebhook" .) }}
{{- end }}

{{- define "chancery.volumeWebhook" -}}
{{- /* With other clusters in that list, the servers would not know which one calls, and would refuse to start. */}}
{{- $ownList := hasKey ((.Values.server.config).policy | default dict) "clusters" }}
{{- $needed := or .Values.agent.enabled (.Values.restarts).enabled }}
{{- $on := and $needed .Values.policy.enabled .Values.policy.webhook (include "chancery.servers" .) }}
{{- if and $on (or (not $ownList) (include "chancery.policyWebhook" .)) }}true{{ end }}
{{- end }}

{{- define "chancery.policyWebhook" -}}
{{- $on := .Values.policy.webhook }}
{{- if eq (toString $on) "auto" }}{{ $on = or (.Values.mesh).enabled (.Values.kuma).installCRDs }}{{ end }}
{{- if and .Values.policy.enabled (or $on (.Values.linkerd).enabled) (include "chancery.servers" .) }}true{{ end }}
{{- end }}

{{- define "chancery.meshCRDs" -}}
{{- if and (.Values.mesh).enabled (.Values.mesh).installCRDs }}true{{ end }}
{{- end }}

{{- define "chancery.injection" -}}
{{- $mesh := .Values.mesh | default dict }}
{{- if and $mesh.enabled (dig "injection" "enabled" true $mesh) }}true{{ end }}
{{- end }}

{{/* "true" if servers, here or in another cluster, issue this cluster's Certificates. */}}
{{- define "chancery.certManager" -}}
{{- $group := (include "chancery.serverConfig" . | fromYaml).certManager }}
{{- if and (kindIs "map" $group) (ne (toString ($group).enabled) "false") }}
{{- if eq ($group.cluster | default .Values.cluster.name) .Values.cluster.name }}true{{ end }}
{{- end }}
{{- end }}

{{- define "chancery.admin" -}}
{{- if and (dig "enabled" true (.Values.admin | default dict)) (include "chancery.servers" .) }}true{{ end }}
{{- end }}

{{- define "chancery.backup" -}}
{{- if and (dig "enabled" true (.Values.backup | default dict)) (include "chancery.servers" .) }}true{{ end }}
{{- end }}

{{- define "chancery.backupNamespace" -}}
{{- dig "namespace" "chancery-backups" (.Values.backup | default dict) }}
{{- end }}

{{/* A line for each of the three groups that have this key. */}}
{{- define "chancery.rootNamespace" -}}
{{- with .Values.policy.rootNamespace }}rootNamespace: {{ quote . }}{{ end }}
{{- end }}

{{- define "chancery.meshConfig" -}}
clusters: [{name: {{ .Values.cluster.name | quote }}}]
clusterDomain: {{ .Values.clusterDomain | quote }}
{{- if kindIs "bool" .Values.mesh.passthrough }}
passthrough: {{ .Values.mesh.passthrough }}
{{- end }}
{{- with (.Values.mesh.global).clusters }}
global: {clusters: {{ toJson . }}}
{{- end }}
{{ include "chancery.rootNamespace" . }}
{{- if include "chancery.injection" . }}
{{- if not (and .Values.agent.enabled .Values.policy.enabled) }}
{{- fail "mesh.injection.enabled needs agent.enabled and policy.enabled" }}
{{- end }}
injection:
  listen: ":{{ (.Values.server.ports).injection | default 10250 }}"
  cluster: {{ .Values.cluster.name | quote }}
  pod:
    image: {{ .Values.image | quote }}
    proxyImage: {{ dig "injection" "proxyImage" "" .Values.mesh | quote }}
    {{- with dig "injection" "capture" "" .Values.mesh }}
    capture: {{ . }}
    {{- end }}
    {{- if dig "injection" "metrics" false .Values.mesh }}
    metrics: true
    {{- end }}
    {{- if eq (dig "injection" "accessLog" "" .Values.mesh) "exceptions" }}
    accessLog: exceptions
    {{- end }}
    imagePullPolicy: {{ .Values.imagePullPolicy }}
    imagePullSecrets: [{{ range .Values.imagePullSecrets }}{{ quote .name }}, {{ end }}]
    {{- range $key, $quantities := dig "injection" "resources" dict .Values.mesh }}
    {{ $key }}: { {{- range $name, $quantity := $quantities }}{{ $name }}: {{ quote $quantity }}, {{ end -}} }
    {{- end }}
{{- end }}
{{- end }}

{{- define "chancery.serverDefaults" -}}
{{- $agents := .Values.cluster.nodeAgents | default list }}
{{- if .Values.agent.enabled }}
{{- $agents = append $agents (printf "%s/chancery-agent" .Values.agent.namespace) }}
{{- end }}
{{- $istio := .Values.istio | default dict }}
{{- if $istio.enabled }}
{{- $agents = append $agents (printf "%s/ztunnel" ($istio.ztunnelNamespace | default $istio.namespace)) | uniq }}
{{- end }}
trustDomain: {{ .Values.trustDomain | quote }}
listen: ":{{ (.Values.server.ports).grpc | default 8443 }}"
metrics: ":{{ (.Values.server.ports).metrics | default 9443 }}"
{{- if include "chancery.admin" . }}
kubernetesAdmins: {cluster: {{ .Values.cluster.name | quote }}}
{{- if not (include "chancery.listsAdmins" (.Values.server.config | default dict)) }}
adminListen: 127.0.0.1:8445 # for port forwarding only
{{- end }}
{{- end }}
{{- with .Values.server.minTLSVersion }}
minTLSVersion: {{ quote . }}
{{- end }}
{{- if .Values.server.cacertsSecret }}
issuer: {cacerts: /etc/chancery/cacerts}
{{- end }}
serverNames:
{{- range list "chancery" "chancery-servers" }}
- {{ . }}.{{ $.Release.Namespace }}.svc
- {{ . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}
{{- range (.Values.server.externalService).names }}
- {{ quote . }}
{{- end }}
{{- if include "chancery.webhook" . }}
- chancery-policy.{{ .Release.Namespace }}.svc
{{- end }}
{{- if include "chancery.injection" . }}
- chancery-inject.{{ .Release.Namespace }}.svc
{{- end }}
state:
  kubernetes: {namespace: {{ .Values.stateNamespace | quote }}, inCluster: true}
  sealingKey: /etc/chancery/sealing/state.key
  {{- with .Values.stateFormat }}
  format: {{ int . }}
  {{- end }}
auditLog: /var/lib/chancery/data/audit.jsonl
{{- if (.Values.logging).audit }}
auditStdout: true
{{- end }}
{{- with .Values.agent.brokers }}
brokers:
{{- range . }}
- {{ printf "spiffe://%s/ns/%s" $.Values.trustDomain (replace "/" "/sa/" .) | quote }}
{{- end }}
{{- end }}
issuanceLog: /var/lib/chancery/data/log
connections: {drainDelay: 10s}
clusters:
- name: {{ .Values.cluster.name | quote }}
  issuer: {{ .Values.cluster.issuer | quote }}
  audiences: {{ list ((.Values.istio).tokenAudience | default "istio-ca") "chancery" | uniq | toJson }}
  inCluster: true
  tokenReview: {{ .Values.cluster.tokenReview }}
  {{- with .Values.cluster.maxOutage }}
  maxOutage: {{ quote . }}
  {{- end }}
  nodeAgents: {{ toJson $agents }}
  {{- if ((.Values.spire).clusterSPIFFEIDs).enabled }}
  clusterSPIFFEIDs: {{ .Values.spire.clusterSPIFFEIDs.config | default dict | toJson }}
  {{- end }}
publishing:
  configMaps: {name: chancery-roots}
{{- if $istio.enabled }}
  istio: {{ omit $istio "enabled" "tokenAudience" | toJson }}
{{- end }}
{{- if .Values.naming.enabled }}
naming:
  {{ include "chancery.rootNamespace" . }}
  clusterDomain: {{ .Values.clusterDomain | quote }}
  clusters: [{name: {{ .Values.cluster.name | quote }}}]
{{- end }}
{{- if .Values.policy.enabled }}
policy:
  {{ include "chancery.rootNamespace" . }}
  clusters:
  - name: {{ .Values.cluster.name | quote }}
    status: {{ ternary "write" "none" .Values.policy.writeStatus }}
    {{- if (.Values.linkerd).enabled }}
    linkerdStatus: {{ if include "chancery.linkerdStatus" . }}write{{ else }}none{{ end }}
    {{- end }}
  {{- if include "chancery.webhook" . }}
  webhook: {listen: ":{{ (.Values.server.ports).policy | default 443 }}"}
  {{- end }}
{{- end }}
{{- if (.Values.jwt).enabled }}
{{- $jwt := deepCopy (.Values.jwt.config | default dict) }}
{{- if $jwt.issuer }}
{{- $_ := mergeOverwrite $jwt (dict "discovery" (dict "listen" ":8081")) }}
{{- end }}
jwt: {{ toJson $jwt }}
{{- end }}
{{- if (.Values.dnsNames).enabled }}
{{- $names := dict "services" true "clusterDomain" .Values.clusterDomain }}
dnsNames: {{ mergeOverwrite $names (.Values.dnsNames.config | default dict) | toJson }}
{{- end }}
{{- if (.Values.certManager).enabled }}
certManager:
  enabled: true
  cluster: {{ .Values.certManager.cluster | default .Values.cluster.name | quote }}
  clusterDomain: {{ .Values.clusterDomain | quote }}
  {{- range $key, $value := pick .Values.certManager "maxDuration" "quota" "grants" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
{{- if (.Values.restarts).enabled }}
restarts:
  cluster: {{ .Values.cluster.name | quote }}
  {{- with .Values.restarts.namespaces }}
  namespaces: {{ toJson . }}
  {{- end }}
{{- end }}
{{- if (.Values.mesh).enabled }}
mesh: {{ mergeOverwrite (include "chancery.meshConfig" . | fromYaml) (.Values.mesh.config | default dict) | toJson }}
{{- end }}
{{- if (.Values.linkerd).enabled }}
{{- if not .Values.policy.enabled }}
{{- fail "linkerd.enabled needs policy.enabled" }}
{{- end }}
{{- $group := deepCopy (.Values.linkerd.config | default dict) }}
{{- if hasKey $group "listen" }}
{{- fail "linkerd.config cannot set listen; use the value linkerd.proxies" }}
{{- end }}
{{- if include "chancery.linkerdProxies" . }}
{{- $_ := set $group "listen" ":8080" }}
{{- $address := printf "chancery-linkerd.%s.svc.%s.:8080" .Release.Namespace .Values.clusterDomain }}
{{- range get (dict "identity" (list "IDENTITY") "all" (list "IDENTITY" "POLICY")) (.Values.linkerd.redirect | default "") | default list }}
{{- $_ := merge $group (dict "proxyEnv" (dict (printf "LINKERD2_PROXY_%s_SVC_ADDR" .) $address)) }}
{{- end }}
{{- else if and .Values.server.enabled (ne (.Values.linkerd.redirect | default "none") "none") }}
{{- fail "linkerd.redirect needs linkerd.proxies" }}
{{- end }}
linkerd: {{ toJson $group }}
{{- end }}
{{- end }}

{{- define "chancery.serverConfig" -}}
{{- $given := .Values.server.config | default dict }}
{{- if or (hasKey $given "state") (hasKey $given "trustDomain") }}
{{- fail "server.config cannot set state or trustDomain; use the values stateNamespace and trustDomain, or stateFormat" }}
{{- end }}
{{- if has .Values.stateNamespace (list .Release.Namespace .Values.agent.namespace) }}
{{- fail "stateNamespace must differ from the release's namespace and from agent.namespace" }}
{{- end }}
{{- include "chancery.checkClaims" $given }}
{{- $config := include "chancery.serverDefaults" . | fromYaml }}
{{- include "chancery.addRemoteClusters" (list . $config) }}
{{- $config = mergeOverwrite $config (deepCopy $given) }}
{{- /* Keys that remain in server.config must not keep the restarts on. */}}
{{- if not (.Values.restarts).enabled }}{{ $_ := unset $config "restarts" }}{{ end }}
{{- include "chancery.completeSources" (list . $config) }}
{{- toYaml $config }}
{{- end }}

{{- define "chancery.agentDefaults" -}}
{{- if include "chancery.servers" . }}
# The second name still resolves while no server is ready, when DNS may cache the first one's absence.
servers:
- chancery-servers.{{ .Release.Namespace }}.svc:{{ (include "chancery.serverPorts" . | fromJson).grpc }}
- chancery.{{ .Release.Namespace }}.svc:8443
{{- else }}
servers: {{ toJson .Values.remoteServers.addresses }}
{{- end }}
serverRoots: /etc/chancery/roots/roots.pem
trustDomain: {{ .Values.trustDomain | quote }}
cluster: {{ .Values.cluster.name | quote }}
tokenFile: /etc/chancery/token/token
metrics: ":{{ (.Values.agent.ports).metrics | default 9444 }}"
node:
  stateDir: /var/lib/chancery-agent
  {{- if include "chancery.injection" . }}
  captureInstaller: /run/chancery-capture/installer.sock
  {{- end }}
{{- if (.Values.spire).socketNames }}
socketAliases: [spire-agent.sock, socket, api.sock]
{{- end }}
{{- with .Values.agent.brokers }}
broker:
  ids:
  {{- range . }}
  - {{ printf "spiffe://%s/ns/%s" $.Values.trustDomain (replace "/" "/sa/" .) | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "chancery.agentConfig" -}}
{{- mergeOverwrite (include "chancery.agentDefaults" . | fromYaml) (.Values.agent.config | default dict) | toYaml }}
{{- end }}

{{- /*
Takes server.config. Helm has already read 0123 as 83 and NO as false, so a number or a boolean may not be what was
written. Only an OIDC token has boolean claims.
*/}}
{{- define "chancery.checkClaims" -}}
{{- range $i, $method := (.machines).methods }}
{{- range $kind := list "oidc" "x509" "aws" "tpm" }}
{{- range $claim, $values := ((get $method $kind) | default dict).claims }}
{{- range ternary $values (list $values) (kindIs "slice" $values) }}
{{- if or (kindIs "float64" .) (kindIs "int64" .) (and (kindIs "bool" .) (ne $kind "oidc")) }}
{{- $key := printf "server.config.machines.methods[%d].%s.claims.%s" $i $kind $claim }}
{{- fail (printf "%s was read as %v; write it in quotes, because YAML changes values such as 0123 and NO" $key .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
