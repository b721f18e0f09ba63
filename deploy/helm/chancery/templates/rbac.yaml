apiVersion: v1
kind: ServiceAccount
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
  annotations: {{ toJson .Values.server.serviceAccountAnnotations }}
automountServiceAccountToken: false
{{- if include "chancery.servers" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-server
  namespace: {{ .Values.stateNamespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [""], resources: [secrets], resourceNames: [chancery-state, chancery-state-notes], verbs: [get, watch, patch]}
- apiGroups: [""]
  resources: [secrets]
  resourceNames: {{ include "chancery.rowSecrets" . }}
  verbs: [get, create, patch] # with names, create permits only server-side apply
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [chancery-state], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-server
  namespace: {{ .Values.stateNamespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-server}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
{{- end }}
---
{{- $config := include "chancery.serverConfig" . | fromYaml }}
{{- $publishing := $config.publishing }}
{{- $maps := list $publishing.configMaps.name }}
{{- if hasKey $publishing "istio" }}
{{- $maps = concat $maps (list "istio-ca-root-cert" "istio-ca-crl") }}
{{- else if $publishing.configMaps.istio }}
{{- $maps = append $maps "istio-ca-root-cert" }}
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-server
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [""], resources: [pods, serviceaccounts], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [namespaces, nodes], verbs: [list, watch]}
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: {{ toJson $maps }}
  verbs: [list, watch, create, patch]
{{- if ne .Values.cluster.tokenReview "never" }}
- {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
{{- end }}
{{- if or .Values.naming.enabled (.Values.mesh).enabled }}
- {apiGroups: [""], resources: [services], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.istio.io], resources: [serviceentries, workloadentries], verbs: [list, watch]}
{{- end }}
{{- if hasKey $config "dnsNames" }}
- {apiGroups: [""], resources: [services], verbs: [list, watch]}
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
  verbs: [list, watch]
- {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list, watch]}
- {apiGroups: [apiregistration.k8s.io], resources: [apiservices], verbs: [list, watch]}
{{- end }}
{{- if ((.Values.spire).clusterSPIFFEIDs).enabled }}
- {apiGroups: [spire.spiffe.io], resources: [clusterspiffeids], verbs: [list, watch]}
- {apiGroups: [spire.spiffe.io], resources: [clusterspiffeids/status], verbs: [patch]}
{{- end }}
{{- if (.Values.mesh).enabled }}
- {apiGroups: [networking.istio.io], resources: [destinationrules, sidecars, envoyfilters], verbs: [list, watch]}
- {apiGroups: [networking.istio.io], resources: [virtualservices], verbs: [list, watch]}
- {apiGroups: [gateway.networking.k8s.io], resources: [backendtlspolicies], verbs: [list, watch]}
- {apiGroups: [extensions.istio.io], resources: [wasmplugins, trafficextensions], verbs: [list, watch]}
{{- $mesh := $config.mesh }}
{{- if hasKey $mesh "ztunnel" }}
- {apiGroups: [gateway.networking.k8s.io], resources: [gateways], verbs: [list, watch]}
{{- end }}
{{- if hasKey $mesh "kuma" }}
- apiGroups: [kuma.io]
  resources: [externalservices, trafficpermissions, meshtrafficpermissions,
    meshes, meshexternalservices, meshpassthroughs, meshtlses, meshratelimits, ratelimits]
  verbs: [list, watch]
{{- end }}
{{- end }}
{{- if or .Values.naming.enabled .Values.policy.enabled (.Values.mesh).enabled }}
- {apiGroups: [""], resources: [events], verbs: [create]}
{{- end }}
{{- if include "chancery.injection" . }}
- {apiGroups: [""], resources: [limitranges, resourcequotas], verbs: [list]}
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [chancery-inject]
  verbs: [get, patch]
{{- end }}
{{- if .Values.policy.enabled }}
- apiGroups: [security.istio.io]
  resources: [authorizationpolicies, peerauthentications, requestauthentications]
  verbs: [list, watch]
{{- if .Values.policy.writeStatus }}
- apiGroups: [security.istio.io]
  resources: [authorizationpolicies/status, peerauthentications/status, requestauthentications/status]
  verbs: [patch]
{{- end }}
{{- end }}
{{- if (.Values.linkerd).enabled }}
- apiGroups: [policy.linkerd.io]
  resources:
  - servers
  - authorizationpolicies
  - meshtlsauthentications
  - networkauthentications
  - serverauthorizations
  - httproutes
  verbs: [list, watch]
- {apiGroups: [gateway.networking.k8s.io], resources: [httproutes, grpcroutes], verbs: [list, watch]}
{{- end }}
{{- if ($config.linkerd).listen }}
- {apiGroups: [policy.linkerd.io], resources: [egressnetworks, httplocalratelimitpolicies], verbs: [list, watch]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [linkerd-config], verbs: [list, watch]}
- {apiGroups: [""], resources: [services], verbs: [list, watch]}
{{- end }}
{{- if $publishing.linkerd }}
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [linkerd-identity-trust-roots]
  verbs: [list, watch, create, patch]
{{- else if ($config.linkerd).listen }}
- {apiGroups: [""], resources: [configmaps], resourceNames: [linkerd-identity-trust-roots], verbs: [list, watch]}
{{- end }}
{{- if ($config.linkerd).proxyEnv }}
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [linkerd-via-chancery]
  verbs: [get, patch]
{{- end }}
{{- if include "chancery.linkerdStatus" . }}
- apiGroups: [policy.linkerd.io]
  resources:
  - servers/status
  - authorizationpolicies/status
  - meshtlsauthentications/status
  - networkauthentications/status
  - serverauthorizations/status
  - httproutes/status
  verbs: [patch]
- {apiGroups: [gateway.networking.k8s.io], resources: [httproutes/status, grpcroutes/status], verbs: [patch]}
{{- end }}
{{- if include "chancery.webhook" . }}
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingwebhookconfigurations]
  resourceNames: [chancery-policy]
  verbs: [get, patch]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-server
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-server}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
