# For `restarts` in the server's config (docs/install/helm.md#allow-restarts). If that lists `namespaces`, replace the
# ClusterRoleBinding with a RoleBinding in each of them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-server-restarts
rules:
- {apiGroups: [""], resources: [pods/eviction, events], verbs: [create]}
# For the number of pods that a workload should have.
- {apiGroups: [apps], resources: [deployments, replicasets, statefulsets, daemonsets], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-server-restarts
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-server-restarts}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
