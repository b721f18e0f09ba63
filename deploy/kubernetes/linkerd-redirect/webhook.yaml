# For `linkerd.proxyEnv` (docs/move-in/linkerd.md), in addition to ../policy/webhook.yaml.
# The API server calls these in the order of their names, and this one has to follow Linkerd's injector.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: linkerd-via-chancery
  annotations: {admissions.enforcer/disabled: "true"}
webhooks:
- name: proxies.linkerd.chancery.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 5
  # A pod that was admitted unchanged would keep the wrong addresses for good.
  failurePolicy: Fail
  clientConfig: # the leader maintains caBundle
    service: {namespace: chancery, name: chancery-policy, path: /linkerd}
  objectSelector:
    matchLabels: {linkerd.io/control-plane-ns: linkerd}
  rules:
  - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods], scope: Namespaced}
- name: identity.linkerd.chancery.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 5
  failurePolicy: Fail
  clientConfig:
    service: {namespace: chancery, name: chancery-policy, path: /linkerd}
  matchConditions:
  # Not a namespaceSelector, which AKS may own from before the annotation was set.
  - name: namespace
    expression: request.namespace == "linkerd"
  # Unlike an objectSelector, this ignores the old object, so the label can be removed while no server runs.
  - name: replaced
    expression: has(object.metadata.labels) && 'chancery.dev/replaced' in object.metadata.labels
  rules:
  - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments], scope: Namespaced}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-linkerd-redirect
rules:
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [linkerd-via-chancery]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-linkerd-redirect
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-linkerd-redirect}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
