// Package naming computes secure naming: which identities may serve a service. It derives them from Kubernetes and
// Istio objects and from explicit rules, and keeps a trust.Naming up to date. Package mesh/registry watches the
// objects.
//
// A service is named "NAMESPACE/NAME". Services of that name in several clusters are one service. The index has the
// identities of all, and Engine.LookupIn those for one cluster's clients. An identity is added as soon as a Service
// selects one of its pods, before any endpoint is ready. It stays for a two-minute grace period after its last source
// is gone, unless it was revoked or its authority was tainted.
//
// Updates are incremental: the engine counts the sources of each identity, and rebuilds a list only when a count leaves
// or reaches zero.
//
// A Service without a selector also gets the identity of a pod in another namespace that an endpoint names by UID and
// address, and of a pod in its own namespace that has an endpoint's bare address and not the host's network. A pod that
// has terminated has no address. If two live pods of that namespace show one address, both count.
//
// Only objects in the service's own namespace or in the root namespace can add identities. An empty list authorizes
// nobody. Nothing is published until every kind in every cluster has synced, unless Engine.Proceed is called.
//
// # Sources of identities
//
// Each kind of object adds these identities:
//
//   - Service with a selector: the accounts of the selected pods and WorkloadEntries, from their creation until they
//     terminate.
//   - ExternalName Service: none; use a rule.
//   - Annotation `alpha.istio.io/kubernetes-serviceaccounts`: comma-separated accounts in the Service's namespace.
//   - Annotation `alpha.istio.io/canonical-serviceaccounts`: comma-separated SPIFFE IDs.
//   - EndpointSlice: the account of each `targetRef` pod in its namespace, matched by UID, ready or not.
//   - ServiceEntry: SPIFFE IDs in `subjectAltNames`, and the accounts of `endpoints` and `workloadSelector`. The
//     service is `NAMESPACE/HOST`, or `NS/NAME` for the host `NAME.NS.svc[.cluster.local]`.
//
// Istio's objects are optional, and are read as `networking.istio.io/v1` (Istio 1.22 or later).
//
// Identities under `/chancery/` are never added. Unlike in Istio, an empty `workloadSelector` selects nothing. `naming
// list` and `naming show` print the identities from all clusters.
//
// Sidecar proxies and ztunnel use mutual TLS to a pod that a Service without a selector names. The pod gets no DNS name
// of the Service, and its own policies still apply. Other clusters do not fail over to a pod in another namespace. If
// the server has the `mesh` group, `status` reports `mesh.ineffective` for a ready endpoint that has a proxy but adds
// no identity.
//
// # Limits
//
// These numbers are limited:
//
//   - The identities that one object lists: at most 200.
//   - The hosts of a ServiceEntry: at most 256.
//   - The identities of a service: at most 1,000.
//   - A namespace's identities in their grace period: at most 50,000.
//
// Each namespace also has a quota of pairs. A service uses one pair for each identity that an object lists for it, and
// one for each group of identical pods that it selects. Each host of a ServiceEntry uses 8.
//
// When the quota is full, further identities cannot serve, and `naming show --why` names their objects. The server adds
// them once half of the quota is free.
package naming
