// Package naming computes secure naming: which identities may serve a service. It derives them from Kubernetes and
// Istio objects and from explicit rules, and keeps a trust.Naming up to date. Package trust/naming/kube watches the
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
package naming
