// Package kubestore stores the authority document in Kubernetes, for several servers to share: one Secret for the
// document, one for all replica status records, one for each shard of rows, and one Lease, under fixed names in one
// namespace.
//
// As with any store, write access allows at most a rollback or deletion. Every write is a merge patch, which preserves
// labels, annotations and fields set by others. A resourceVersion in the patch makes it a compare-and-swap.
//
// Open never creates objects, and rejects a Secret of another type or with unknown data. The store needs only get,
// watch and patch on the three objects; Create also needs create. Rows need get, create and patch on NAME-rows-N.
//
// # Objects
//
// The document's Secret has the type chancery/state-v1, and holds the gzipped document, its version and a change ID.
// The Secret with the status records has the type chancery/notes-v1. Both, and the Lease, come from "authority init",
// "state import" or the chart.
//
// The 128 shards have the type chancery/rows-v1. Each holds about 3,000 gzipped machines and registrations. Servers
// create them as they need them.
//
// # Permissions
//
// In deploy/kubernetes, rbac.yaml grants get, watch and patch on the two Secrets, get and patch on the Lease, read
// access to the cluster, and TokenReviews. The file init/rbac.yaml adds create for "authority init", and should be
// removed afterwards.
//
// The file rows/rbac.yaml grants the permissions for the shards. RBAC cannot restrict the type of a Secret, so with
// those a server could create a token Secret for any service account in the state's namespace.
package kubestore
