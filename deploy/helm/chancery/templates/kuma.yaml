{{- if (.Values.kuma).installCRDs }}
{{- /* The schemas keep unknown fields, so that Chancery reports a mistyped one instead of missing it. */}}
{{- range $kind, $scope := dict "ExternalService" "Cluster" "TrafficPermission" "Cluster" "MeshTrafficPermission" "Namespaced" }}
{{- if not (include "chancery.leftBehind" (list $ "CustomResourceDefinition" (print (lower $kind) "s.kuma.io"))) }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ lower $kind }}s.kuma.io
  labels: {{ include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) }}
  annotations: {{- include "chancery.keep" . | nindent 4 }}
spec:
  group: kuma.io
  scope: {{ $scope }}
  names: {kind: {{ $kind }}, plural: {{ lower $kind }}s, singular: {{ lower $kind }}, categories: [kuma]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          {{- if eq $scope "Cluster" }}
          mesh: {type: string}
          {{- end }}
          spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
{{- end }}
{{- end }}
{{- end }}
