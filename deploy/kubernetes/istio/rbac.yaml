# For `publishing.istio` (docs/move-in/istio.md), in addition to ../rbac.yaml and ../publishing/rbac.yaml.
# CHANGE: the namespace of the Role and the RoleBinding, if istiod does not run in istio-system.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: chancery-istio
  namespace: istio-system
rules:
- {apiGroups: [""], resources: [secrets], resourceNames: [istiod-tls], verbs: [list, watch, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: chancery-istio
  namespace: istio-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-istio}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-istio
rules:
- {apiGroups: [""], resources: [configmaps], resourceNames: [istio-ca-crl], verbs: [list, watch, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-istio
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-istio}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
