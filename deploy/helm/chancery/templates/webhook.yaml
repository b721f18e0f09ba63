{{- if include "chancery.webhook" . }}
apiVersion: v1
kind: Service
metadata:
  name: chancery-policy
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: webhook, port: 443, targetPort: webhook}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: chancery-policy
  labels: {{ include "chancery.labels" (list $) }}
  # AKS would otherwise edit namespaceSelector, and the next upgrade would conflict with it.
  annotations: {admissions.enforcer/disabled: "true"}
webhooks:
{{- if include "chancery.policyWebhook" . }}
- name: policy.chancery.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 5
  # An invalid object fails closed anyway, and Fail would block urgent changes while no server runs.
  failurePolicy: Ignore
  clientConfig: # the leader maintains caBundle
    service: {namespace: {{ .Release.Namespace | quote }}, name: chancery-policy, path: /validate}
  rules:
  {{- /* Without our CRDs, Istio's kinds are left out: an istiod may own them. */}}
  {{- if or (ne (toString .Values.policy.webhook) "auto") (include "chancery.meshCRDs" .) (.Values.linkerd).enabled }}
  - apiGroups: [security.istio.io]
    apiVersions: [v1, v1beta1]
    operations: [CREATE, UPDATE]
    resources: [authorizationpolicies, peerauthentications, requestauthentications]
    scope: Namespaced
  {{- end }}
  {{- if include "chancery.meshCRDs" . }}
  - apiGroups: [networking.istio.io]
    apiVersions: [v1, v1beta1, v1alpha3]
    operations: [CREATE, UPDATE]
    resources: [destinationrules]
    scope: Namespaced
  {{- end }}
  {{- if (.Values.mesh).enabled }}
  - apiGroups: [networking.istio.io, extensions.istio.io] # warnings, but see CHANCERY_OWNS_MESH_CRDS
    apiVersions: ["*"]
    operations: [CREATE, UPDATE]
    resources: [serviceentries, workloadentries, sidecars, virtualservices, envoyfilters, wasmplugins, trafficextensions]
    scope: Namespaced
  {{- /* backendtlspolicies are left out: only their status shows later whether they are a gateway controller's. */}}
  {{- if hasKey (include "chancery.serverConfig" . | fromYaml).mesh "kuma" }}
  - apiGroups: [kuma.io] # these get only warnings
    apiVersions: ["*"]
    operations: [CREATE, UPDATE]
    resources: [meshes, meshexternalservices, meshpassthroughs, meshtlses, meshratelimits, ratelimits]
    scope: "*"
  {{- end }}
  {{- end }}
  {{- if (.Values.kuma).installCRDs }}
  - apiGroups: [kuma.io]
    apiVersions: [v1alpha1]
    operations: [CREATE, UPDATE]
    resources: [externalservices, trafficpermissions, meshtrafficpermissions]
    scope: "*"
  {{- end }}
  {{- if (.Values.linkerd).enabled }}
  - apiGroups: [policy.linkerd.io]
    apiVersions: ["*"]
    operations: [CREATE, UPDATE]
    resources:
    - servers
    - authorizationpolicies
    - meshtlsauthentications
    - networkauthentications
    - serverauthorizations
    - httproutes
    - egressnetworks
    - httplocalratelimitpolicies
    scope: Namespaced
  - apiGroups: [gateway.networking.k8s.io]
    apiVersions: ["*"]
    operations: [CREATE, UPDATE]
    resources: [httproutes, grpcroutes]
    scope: Namespaced
  matchConditions:
  - name: routes-of-servers-only
    expression: >-
      !request.kind.kind.endsWith('Route') || has(object.spec.parentRefs) &&
      object.spec.parentRefs.exists(p, has(p.kind) && p.kind.lowerAscii() == 'server')
  {{- end }}
{{- end }}
{{- if include "chancery.volumeWebhook" . }}
- name: volumes.chancery.dev # it only warns
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 2
  failurePolicy: Ignore
  clientConfig:
    service: {namespace: {{ .Release.Namespace | quote }}, name: chancery-policy, path: /validate}
  rules:
  - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [pods, namespaces], scope: "*"}
  - apiGroups: [apps, batch]
    apiVersions: [v1]
    operations: [CREATE, UPDATE]
    resources: [deployments, statefulsets, daemonsets, jobs, cronjobs]
    scope: Namespaced
  namespaceSelector: # GKE reports a webhook for these namespaces as a risk
    matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease]}]
  matchConditions:
  - name: new-pod-or-new-annotation
    expression: >-
      request.kind.kind != 'Pod' || request.operation == 'CREATE' ||
      object.metadata.?annotations[?'chancery.dev/reload'].orValue('') !=
      oldObject.metadata.?annotations[?'chancery.dev/reload'].orValue('')
  - name: reloads-or-volumes-that-can-be-wrong # so not a plain socket, nor the volumes of a proxy
    expression: >-
      (request.kind.group == '' ? [object] :
      request.kind.kind == 'CronJob' ? [object, object.spec.jobTemplate, object.spec.jobTemplate.spec.template] :
      [object, object.spec.template]).exists(o, o.?metadata.?annotations[?'chancery.dev/reload'].hasValue() ||
      o.?spec.?volumes.orValue([]).exists(v, has(v.csi) && v.csi.driver == 'csi.chancery.dev' &&
      !v.name.startsWith('chancery-proxy-') && (has(v.csi.volumeAttributes) ||
      !v.csi.?readOnly.orValue(false) ||
      (o.spec.containers + o.spec.?initContainers.orValue([])).exists(c, c.?volumeMounts.orValue([]).exists(m,
      m.name == v.name && (has(m.subPath) || has(m.subPathExpr)))))))
{{- end }}
{{- end }}
