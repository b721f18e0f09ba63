# For `signing` in the server's config, beside what rbac.yaml gives; each is needed, which csr/signer's tests hold (list where the API
# server does not stream lists with the watch). Leave out the rules of what you do not configure.
# docs/integrations/kubernetes.md says what for.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-signing
rules:
# signing.podCertificates
- apiGroups: [certificates.k8s.io]
  resources: [podcertificaterequests]
  verbs: [list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [podcertificaterequests/status]
  verbs: [update]
# signing.csrSigner
- apiGroups: [certificates.k8s.io]
  resources: [certificatesigningrequests]
  verbs: [list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [certificatesigningrequests/status]
  verbs: [update]
# CHANGE: the signer names of both.
- apiGroups: [certificates.k8s.io]
  resources: [signers]
  resourceNames: [chancery.dev/workload, chancery.dev/mesh]
  verbs: [sign]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-signing
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: chancery-signing
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
