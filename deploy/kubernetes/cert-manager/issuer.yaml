# cert-manager approves a request only if the kind of its issuer exists. The leader creates the object `chancery`,
# because neither Helm nor kubectl can create a CRD and its object in one step.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusterissuers.chancery.dev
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
