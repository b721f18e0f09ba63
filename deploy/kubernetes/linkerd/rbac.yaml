# For the group `linkerd` (docs/move-in/linkerd.md), in addition to ../policy/rbac.yaml, in each cluster of
# `policy.clusters`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-linkerd
rules:
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
- {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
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
# With `linkerd.listen`: proxies use mutual TLS for a Service only if the server can tell them its name.
- {apiGroups: [""], resources: [services], verbs: [list, watch]}
# With `linkerd.listen`: these are not enforced, and the server reports them.
- {apiGroups: [policy.linkerd.io], resources: [egressnetworks, httplocalratelimitpolicies], verbs: [list, watch]}
# With `linkerd.listen`: a root rotation reads which roots the proxies have.
- {apiGroups: [""], resources: [configmaps], resourceNames: [linkerd-identity-trust-roots], verbs: [list, watch]}
# With `linkerd.listen`: the proxies keep Linkerd's default policy and networks.
- {apiGroups: [""], resources: [configmaps], resourceNames: [linkerd-config], verbs: [list, watch]}
# Not needed with `linkerdStatus: none`.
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-linkerd
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-linkerd}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
