# What a server may read besides, where its config has `naming`, in each cluster that is listed there: mesh/registry's tests hold that it
# is enough, and that nothing less is. docs/traffic/naming.md says what for. Istio's definitions need not be there.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-naming
rules:
- apiGroups: [""]
  resources: [services, pods]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [networking.istio.io]
  resources: [serviceentries, workloadentries]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-naming
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: chancery-naming
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
