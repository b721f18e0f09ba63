# What a server may do, and no more: each line here is used, which test/e2e/rbac_test.go holds.
# docs/install/state.md says what for.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: chancery
  namespace: chancery
automountServiceAccountToken: false # the StatefulSet asks for it
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-server
  namespace: chancery-state
rules:
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [chancery-state, chancery-state-notes]
  verbs: [get, watch, patch]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [chancery-state]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-server
  namespace: chancery-state
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: chancery-server
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
---
# For clusters[].inCluster: whether the pods of tokens live. Keys of tokens are open to every service account by default
# (ClusterRoleBinding system:service-account-issuer-discovery); if yours has that taken away, give the rule
#   - {nonResourceURLs: [/openid/v1/jwks], verbs: [get]}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-server
rules:
- apiGroups: [""]
  resources: [pods, serviceaccounts]
  verbs: [get, list, watch]
- {apiGroups: [""], resources: [nodes], verbs: [list, watch]} # or rotations wait for nodes that are gone
- {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]} # unless `tokenReview: never`
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-server
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: chancery-server
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
