{{- if include "chancery.injection" . }}
{{- if include "chancery.servers" . }}
apiVersion: v1
kind: Service
metadata:
  name: chancery-inject
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: inject, port: 443, targetPort: inject}
---
{{- end }}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: chancery-inject
  labels: {{ include "chancery.labels" (list $) }}
  # AKS would otherwise edit namespaceSelector, and the next upgrade would conflict with it.
  annotations: {admissions.enforcer/disabled: "true"}
webhooks:
{{- /* The API server evaluates the selectors and conditions itself, so other pods never depend on the webhook. */}}
{{- range $scope := list "namespace" "pod" }}
- name: {{ $scope }}.inject.chancery.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 10
  failurePolicy: Fail # a pod without its proxy would accept plaintext from anyone
  reinvocationPolicy: IfNeeded # for the containers and probes that later webhooks add
  clientConfig: # the leader maintains caBundle
    {{- if include "chancery.servers" $ }}
    service: {namespace: {{ $.Release.Namespace | quote }}, name: chancery-inject, path: /inject}
    {{- else }}
    {{- $url := ($.Values.remoteServers).injectionURL | default "" | trimSuffix "/" }}
    url: {{ printf "%s/inject/%s" $url (urlquery $.Values.cluster.name) | quote }}
    {{- end }}
  rules:
  - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods], scope: Namespaced}
  namespaceSelector:
    matchExpressions:
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values: {{ list "kube-system" $.Release.Namespace $.Values.agent.namespace | uniq | toJson }}
    {{- if eq $scope "namespace" }}
    - {key: chancery.dev/inject, operator: In, values: [enabled]}
    {{- end }}
  objectSelector:
    matchExpressions:
    {{- if eq $scope "namespace" }}
    - {key: chancery.dev/inject, operator: DoesNotExist}
    {{- else }}
    - {key: chancery.dev/inject, operator: NotIn, values: [disabled]}
    {{- end }}
  matchConditions:
  - {name: own-network, expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"}
  {{- if eq $scope "pod" }}
  - name: labeled-or-copied # `kubectl debug --copy-to` keeps a pod's proxy, but not the labels that the proxy needs
    expression: >-
      object.metadata.?labels[?'chancery.dev/inject'].hasValue() ||
      !object.metadata.?labels[?'chancery.dev/capture'].hasValue() &&
      object.spec.?initContainers.orValue([]).exists(c, c.?name.orValue('') == 'chancery-proxy')
  {{- end }}
{{- end }}
{{- end }}
