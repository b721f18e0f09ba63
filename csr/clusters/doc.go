// Package clusters validates and opens the clusters whose tokens a server accepts, and tracks how each affects the
// server's readiness.
//
// # While an API server is down
//
// A server notices an outage only when its watch of pods breaks, and maxOutage counts from then. It keeps issuing
// certificates and JWT-SVIDs to the pods that it knew, also those with DNS names, if their tokens were valid when the
// outage began. A pod whose token needs a TokenReview is served only by a replica that has already reviewed that token.
//
// The server keeps using the last token keys, policies, secure naming, endpoints, Services and reserved DNS names that
// it saw. A server that restarts meanwhile has no outbound policies for Linkerd's proxies, so those cannot reach new
// destinations.
//
// A replica that has also lost its store misses revocations. It stops issuing to revoked identities once it learns that
// its state is outdated, from an agent that reports a newer version. Agents choose a replica at random for each
// renewal, so in a large mesh that happens soon. Istio's proxies, Linkerd's proxies and ztunnel report no version.
//
// # A restart while one of several clusters is lost
//
// The restarted server waits 10 s for the lost cluster, and then serves the others. The lost cluster's agents get no
// certificates, policies or destinations from it, and keep what they have.
//
// Each server keeps a copy of every cluster's objects in state.dir. With that copy, the lost cluster's inherited
// restrictions still apply, its DNS names stay reserved, and a ztunnel still knows its workloads and does not fall back
// to plaintext. The server sends no policies to workloads that have no cluster of their own, and issues no DNS names
// for registrations. A replica that has never read the lost cluster has no copy. It issues no DNS names, and stays
// unready unless policy.isolateClusters is set.
package clusters
