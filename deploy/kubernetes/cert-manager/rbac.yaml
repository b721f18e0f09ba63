# For `certManager` in the server's config (docs/identities/secrets.md).
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-server-certificates
rules:
- {apiGroups: [cert-manager.io], resources: [certificates], verbs: [get, list, watch]}
- {apiGroups: [cert-manager.io], resources: [certificates/status], verbs: [patch]}
- {apiGroups: [cert-manager.io], resources: [certificaterequests], verbs: [list, watch]}
- {apiGroups: [cert-manager.io], resources: [certificaterequests/status], verbs: [update]}
- apiGroups: [chancery.dev]
  resources: [clusterissuers]
  resourceNames: [chancery]
  verbs: [create, patch] # with names, create permits only server-side apply
- {apiGroups: [chancery.dev], resources: [clusterissuers/status], resourceNames: [chancery], verbs: [patch]}
# For the roots in each caBundle, and for the names of webhooks.
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
  verbs: [list, watch]
- {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list, watch]}
- {apiGroups: [apiregistration.k8s.io], resources: [apiservices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-server-certificates
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-server-certificates}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: chancery
---
# This right has no effect without that to update certificaterequests/status, which cert-manager's own chart grants. So
# binding it to all service accounts finds cert-manager in any namespace, also if it is installed later. An approval
# authorizes nothing: the servers decide on each request by its namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-approve
rules:
- apiGroups: [cert-manager.io]
  resources: [signers]
  resourceNames: ["clusterissuers.chancery.dev/*"]
  verbs: [approve]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-approve
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-approve}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:serviceaccounts"}
