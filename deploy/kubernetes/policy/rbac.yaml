# For `policy` with `clusters` in the server's config, beside what rbac.yaml gives, in each cluster that is listed
# there. docs/traffic/policy.md says what for.
# Istio's CustomResourceDefinitions of security.istio.io must be there. Leave out the rules of what you do not configure.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-policy
rules:
- apiGroups: [security.istio.io]
  resources: [authorizationpolicies, peerauthentications, requestauthentications]
  verbs: [list, watch]
# policy.clusters[].status: write (the default).
- apiGroups: [security.istio.io]
  resources: [authorizationpolicies/status, peerauthentications/status, requestauthentications/status]
  verbs: [patch]
# policy.webhook: its caBundle, in that one configuration.
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingwebhookconfigurations]
  resourceNames: [chancery-policy]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-policy
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: chancery-policy
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
