# For `kubectl chancery` (docs/operate/admin.md), in addition to publishing/. With more servers, add their pods to
# both roles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-server-sessions
rules:
- {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [get]}
- {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-server-sessions
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-server-sessions}
subjects:
- {kind: ServiceAccount, name: chancery, namespace: chancery}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-admin
rules:
- {apiGroups: [admin.chancery.dev], resources: [servers], verbs: [administer]}
- {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create]}
- {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], resourceNames: [chancery-viewer], verbs: [get]}
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [chancery], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [chancery-roots], verbs: [get]}
- {apiGroups: [""], resources: [pods], resourceNames: [chancery-0, chancery-1, chancery-2], verbs: [get]}
- apiGroups: [""]
  resources: [pods/portforward]
  resourceNames: [chancery-0, chancery-1, chancery-2]
  verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-viewer
  annotations: # kubectl chancery finds the servers by these
    chancery.dev/namespace: chancery
    chancery.dev/roots: chancery-roots
rules:
- {apiGroups: [admin.chancery.dev], resources: [servers], verbs: [view]}
- {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create]}
- {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], resourceNames: [chancery-viewer], verbs: [get]}
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [chancery], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [chancery-roots], verbs: [get]}
- {apiGroups: [""], resources: [pods], resourceNames: [chancery-0, chancery-1, chancery-2], verbs: [get]}
- apiGroups: [""]
  resources: [pods/portforward]
  resourceNames: [chancery-0, chancery-1, chancery-2]
  verbs: [get, create]
