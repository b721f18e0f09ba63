# For `publishing.linkerd` (docs/move-in/linkerd.md), in addition to ../linkerd/rbac.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-linkerd-roots
  namespace: linkerd # CHANGE: if `linkerd.controlNamespace` is set
rules:
- {apiGroups: [""], resources: [configmaps], resourceNames: [linkerd-identity-trust-roots], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-linkerd-roots
  namespace: linkerd
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-linkerd-roots}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
