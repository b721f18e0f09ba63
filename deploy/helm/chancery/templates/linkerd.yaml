{{- $linkerd := .Values.linkerd | default dict }}
{{- if and $linkerd.enabled $linkerd.installCRDs }}
{{- $labels := include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) | fromJson }}
{{- $keep := dict "labels" $labels "annotations" (include "chancery.keep" . | fromYaml) }}
{{- range .Files.Get "files/linkerd-crds.yaml" | replace "\r" "" | splitList "\n---\n" }}
{{- $crd := fromYaml . }}
{{- if not (include "chancery.leftBehind" (list $ $crd.kind $crd.metadata.name)) }}
---
{{ merge $crd (dict "metadata" $keep) | toYaml }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "chancery.linkerdProxies" . }}
---
# Headless, because a Linkerd proxy balances over the addresses that it resolves.
apiVersion: v1
kind: Service
metadata:
  name: chancery-linkerd
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: linkerd, port: {{ (include "chancery.serverPorts" . | fromJson).linkerd }}, targetPort: linkerd}
{{- end }}
{{- if and $linkerd.enabled (include "chancery.webhook" .) }}
{{- $group := (include "chancery.serverConfig" . | fromYaml).linkerd }}
{{- if $group.proxyEnv }}
{{- $control := $group.controlNamespace | default "linkerd" | quote }}
---
# The API server calls these in the order of their names, and this one has to follow Linkerd's injector.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: linkerd-via-chancery
  labels: {{ include "chancery.labels" (list $) }}
  # AKS would otherwise edit namespaceSelector, and the next upgrade would conflict with it.
  annotations: {admissions.enforcer/disabled: "true"}
webhooks:
- name: proxies.linkerd.chancery.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 5
  # A pod that was admitted unchanged would keep the wrong addresses for good.
  failurePolicy: Fail
  clientConfig: # the leader maintains caBundle
    service: {namespace: {{ .Release.Namespace | quote }}, name: chancery-policy, path: /linkerd}
  objectSelector:
    matchLabels: {linkerd.io/control-plane-ns: {{ $control }}}
  rules:
  - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods], scope: Namespaced}
- name: identity.linkerd.chancery.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 5
  failurePolicy: Fail
  clientConfig:
    service: {namespace: {{ .Release.Namespace | quote }}, name: chancery-policy, path: /linkerd}
  matchConditions:
  # Not a namespaceSelector, which AKS may own from before the annotation was set.
  - name: namespace
    expression: request.namespace == {{ $control }}
  # Unlike an objectSelector, this ignores the old object, so the label can be removed while no server runs.
  - name: replaced
    expression: has(object.metadata.labels) && 'chancery.dev/replaced' in object.metadata.labels
  rules:
  - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments], scope: Namespaced}
{{- end }}
{{- end }}
