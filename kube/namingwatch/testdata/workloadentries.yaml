# What the tests need of Istio's definition: the types of the fields that naming reads, and that others are kept.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: workloadentries.networking.istio.io
spec:
  group: networking.istio.io
  scope: Namespaced
  names: {kind: WorkloadEntry, listKind: WorkloadEntryList, plural: workloadentries, singular: workloadentry}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
