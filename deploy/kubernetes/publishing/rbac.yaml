# For `publishing` in the server's config, beside what rbac.yaml gives; each is needed, which bundle/publish's tests hold (list where the
# API server does not stream lists with the watch). Leave out the rules of what you do not configure.
# docs/integrations/kubernetes.md says what for.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-publishing
rules:
# publishing.clusterTrustBundle. CHANGE: the names are the signer name with : for /, and :live and :canary. Every service account may read
# them by default (ClusterRole system:cluster-trust-bundle-discovery); if yours has that taken away, add list and watch.
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  resourceNames: ["chancery.dev:workload:live", "chancery.dev:workload:canary"]
  verbs: [create, patch]
- apiGroups: [certificates.k8s.io]
  resources: [signers]
  resourceNames: [chancery.dev/workload]
  verbs: [attest]
# publishing.configMaps, in any namespace and under these names only.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [istio-ca-root-cert, chancery-roots]
  verbs: [list, watch, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-publishing
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: chancery-publishing
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
