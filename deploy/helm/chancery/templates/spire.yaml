{{- $name := "clusterspiffeids.spire.spiffe.io" }}
{{- if and ((.Values.spire).clusterSPIFFEIDs).installCRD
  (not (include "chancery.leftBehind" (list . "CustomResourceDefinition" $name))) }}
{{- /* The servers report mistakes in the status. A schema would prune a mistyped selector, and so select all pods. */}}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ $name }}
  labels: {{ include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) }} # deleting a CRD deletes its objects
  annotations: {{- include "chancery.keep" . | nindent 4 }}
spec:
  group: spire.spiffe.io
  scope: Cluster
  names: {kind: ClusterSPIFFEID, plural: clusterspiffeids}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
{{- end }}
