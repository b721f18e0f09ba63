{{- if include "chancery.certManager" . -}}
# cert-manager approves a request only if the kind of its issuer exists. The leader creates the object `chancery`,
# because neither Helm nor kubectl can create a CRD and its object in one step.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusterissuers.chancery.dev
  labels: {{ include "chancery.labels" (list $) }}
spec:
  group: chancery.dev
  scope: Cluster
  names: {kind: ClusterIssuer, plural: clusterissuers}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
    schema:
      openAPIV3Schema:
        description: Chancery as an issuer for cert-manager. Its settings are in the servers' config.
        type: object
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-server-certificates
  labels: {{ include "chancery.labels" (list $) }}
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
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-server-certificates}
subjects:
- kind: ServiceAccount
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
---
# This right has no effect without that to update certificaterequests/status, which cert-manager's own chart grants. So
# binding it to all service accounts finds cert-manager in any namespace, also if it is installed later. An approval
# authorizes nothing: the servers decide on each request by its namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-approve
  labels: {{ include "chancery.labels" (list $) }}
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
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-approve}
subjects:
{{- range (.Values.certManager).approvers }}
- {kind: ServiceAccount, namespace: {{ dir . | quote }}, name: {{ base . | quote }}}
{{- else }}
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:serviceaccounts"}
{{- end }}
---
# The Jobs refuse to remove the issuer while Certificates use it. Their own roles come from the revision without it, so
# the installed one grants these rights.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: chancery-guard-certificates
  labels: {{ include "chancery.labels" (list $) }}
rules:
- {apiGroups: [cert-manager.io], resources: [certificates], verbs: [list]}
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterroles]
  resourceNames: [chancery-guard-certificates]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: chancery-guard-certificates
  labels: {{ include "chancery.labels" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: chancery-guard-certificates}
subjects:
{{- range list "chancery-prepare" "chancery-guard" }}
- {kind: ServiceAccount, namespace: {{ $.Release.Namespace | quote }}, name: {{ . }}}
{{- end }}
{{- end }}
