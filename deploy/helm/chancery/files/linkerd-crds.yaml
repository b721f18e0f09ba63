# CRDs for the kinds of policy.linkerd.io that Chancery reads, for a cluster without Linkerd's own. They serve the same
# names and versions, and add a status to every kind.
#
# The schemas keep unknown fields and leave validation to Chancery. Pruning a mistyped `except` or `matches` would
# silently grant more than its author meant.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servers.policy.linkerd.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: policy.linkerd.io
  scope: Namespaced
  names: {kind: Server, plural: servers, singular: server, shortNames: [srv]}
  versions:
  - name: v1beta3
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: &columns
    - {name: Port, type: string, jsonPath: .spec.port}
    - {name: Protocol, type: string, jsonPath: .spec.proxyProtocol}
    - {name: Access policy, type: string, jsonPath: .spec.accessPolicy}
    - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema: &schema
      openAPIV3Schema:
        description: A port of some pods. It admits only the clients that a policy or its accessPolicy allows.
        type: object
        required: [spec]
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            required: [port]
            properties:
              podSelector:
                description: A label selector for pods of this namespace; {} selects all.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              port:
                description: A number, or the name of a container port.
                x-kubernetes-int-or-string: true
              proxyProtocol:
                description: One of unknown, HTTP/1, HTTP/2, gRPC, opaque and TLS.
                type: string
                default: unknown
              accessPolicy:
                description: >-
                  For clients that no policy allows: deny, audit, all-authenticated, all-unauthenticated,
                  cluster-authenticated or cluster-unauthenticated.
                type: string
                default: deny
  - {name: v1beta2, served: true, storage: false, subresources: {status: {}}, schema: *schema,
     additionalPrinterColumns: *columns}
  - {name: v1beta1, served: true, storage: false, subresources: {status: {}}, schema: *schema,
     additionalPrinterColumns: *columns}
  - {name: v1alpha1, served: true, storage: false, subresources: {status: {}}, schema: *schema,
     additionalPrinterColumns: *columns}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: authorizationpolicies.policy.linkerd.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: policy.linkerd.io
  scope: Namespaced
  names:
    kind: AuthorizationPolicy
    plural: authorizationpolicies
    singular: authorizationpolicy
    shortNames: [authzpolicy]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Target kind, type: string, jsonPath: .spec.targetRef.kind}
    - {name: Target, type: string, jsonPath: .spec.targetRef.name}
    - {name: Resolved, type: string, jsonPath: '.status.conditions[?(@.type=="ResolvedRefs")].status'}
    - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: Allows the clients that satisfy every required authentication to reach a target.
        type: object
        required: [spec]
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            required: [targetRef, requiredAuthenticationRefs]
            properties:
              targetRef:
                description: The group, kind and name of a Server or route in this namespace, or of this Namespace.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              requiredAuthenticationRefs:
                description: >-
                  At most one MeshTLSAuthentication or ServiceAccount, and at most one NetworkAuthentication. An empty
                  list allows every client.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshtlsauthentications.policy.linkerd.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: policy.linkerd.io
  scope: Namespaced
  names:
    kind: MeshTLSAuthentication
    plural: meshtlsauthentications
    singular: meshtlsauthentication
    shortNames: [meshtlsauthn]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: Client identities, of which one must match. Set either identities or identityRefs.
        type: object
        required: [spec]
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              identities:
                description: DNS identities with an optional leading "*.", SPIFFE IDs, or "*" for any identity.
                type: array
                items: {type: string}
              identityRefs:
                description: References to ServiceAccounts and Namespaces.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: networkauthentications.policy.linkerd.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: policy.linkerd.io
  scope: Namespaced
  names:
    kind: NetworkAuthentication
    plural: networkauthentications
    singular: networkauthentication
    shortNames: [netauthn, networkauthn]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: Client networks, of which one must match.
        type: object
        required: [spec]
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            required: [networks]
            properties:
              networks:
                description: Each has a cidr, and may list smaller networks within it in except.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serverauthorizations.policy.linkerd.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: policy.linkerd.io
  scope: Namespaced
  names:
    kind: ServerAuthorization
    plural: serverauthorizations
    singular: serverauthorization
    shortNames: [saz, serverauthz, srvauthz]
  versions:
  - name: v1beta1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: &columns
    - {name: Server, type: string, jsonPath: .spec.server.name}
    - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema: &schema
      openAPIV3Schema:
        description: Allows clients to reach Servers. AuthorizationPolicy supersedes it.
        type: object
        required: [spec]
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            required: [server, client]
            properties:
              server:
                description: The name of a Server in this namespace, or a selector for their labels.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              client:
                description: Either meshTLS or unauthenticated, and optionally networks.
                type: object
                x-kubernetes-preserve-unknown-fields: true
  - {name: v1alpha1, served: true, storage: false, subresources: {status: {}}, schema: *schema,
     additionalPrinterColumns: *columns}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: httproutes.policy.linkerd.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: policy.linkerd.io
  scope: Namespaced
  names:
    kind: HTTPRoute
    plural: httproutes
    singular: httproute
  versions:
  - name: v1beta3
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: &columns
    - {name: Hostnames, type: string, jsonPath: .spec.hostnames}
    - {name: Accepted, type: string, jsonPath: '.status.parents[*].conditions[?(@.type=="Accepted")].status'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema: &schema
      openAPIV3Schema:
        description: A class of HTTP requests to a Server, which an AuthorizationPolicy can target.
        type: object
        required: [spec]
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              parentRefs:
                description: The Servers of this namespace that the route attaches to.
                type: array
                maxItems: 32
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  required: [name]
                  properties:
                    group: {type: string, default: policy.linkerd.io}
                    kind: {type: string, default: Gateway}
                    name: {type: string}
              hostnames:
                description: Exact hosts, or suffixes with a leading "*.". Without any, every host matches.
                type: array
                items: {type: string}
              rules:
                description: Each has matches and filters, as in the Gateway API.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
  - {name: v1beta2, served: true, storage: false, subresources: {status: {}}, schema: *schema,
     additionalPrinterColumns: *columns}
  - {name: v1beta1, served: true, storage: false, subresources: {status: {}}, schema: *schema,
     additionalPrinterColumns: *columns}
  - {name: v1alpha1, served: true, storage: false, subresources: {status: {}}, schema: *schema,
     additionalPrinterColumns: *columns}
