# For `policy`, `mesh` or `naming` with `clusters` in the server's config, in each cluster that is listed there. The
# leader reports the problems of objects to their authors as Events (docs/traffic/policy.md).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-events
rules:
- {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-events
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-events}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
