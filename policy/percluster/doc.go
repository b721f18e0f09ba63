// Package percluster gives the workloads of each cluster that cluster's policies, on a server that reads several.
//
// Each cluster has an attach.Attacher with its own objects and those of the files. One more has the objects of all
// clusters. It serves the workloads that belong to no watched cluster. Unless the clusters are isolated, it also
// supplies the restrictions that a workload inherits from other clusters. Another cluster's object never grants
// anything.
//
// # Workloads without a cluster
//
// A machine belongs to the cluster that has its WorkloadEntry. If several have one, the oldest entry decides. The
// objects in policy.files and mesh.files apply in every cluster.
//
// A workload without a cluster gets the policies of all clusters. If two clusters have an object with the same name, it
// gets the one from the cluster whose name sorts first, and the finding policy.conflict reports it if the two differ.
//
// # Inherited restrictions
//
// Unless the clusters are isolated, a workload inherits another cluster's object if that cannot allow a request that
// would otherwise be denied:
//   - A DENY, CUSTOM or AUDIT policy, or an invalid policy, always applies, even if the workload's cluster has a
//     different policy with that name.
//   - An ALLOW policy applies if the workload has no ALLOW policy in its own cluster, and so would accept all requests.
//   - A PeerAuthentication applies if it is STRICT, unless the workload gets its mode from an object with the same name
//     in its own cluster.
//   - A RequestAuthentication applies if the workload has none in its own cluster, and none of its policies reads a
//     token.
//   - A Linkerd Server, with its routes and authorizations, applies on a port for which the workload's cluster has no
//     Server or authorization. A client must also pass the port's default policy.
//   - A Namespace's default policy applies if the Namespace in the workload's cluster has no such annotations. It can
//     only make the default stricter.
//   - A Kuma ExternalService applies if the workload's cluster has none with that name, kuma.io/service or host.
//   - A Kuma permission always applies, as a second check. A client must be allowed by its own cluster's permissions,
//     and also by the merged permissions of all clusters.
//   - A namespace that exceeds its policy quota is closed in every cluster.
//
// If several other clusters have an object with the same name, the workload inherits only the one from the cluster
// whose name sorts first. Logs show an inherited AuthorizationPolicy as NAME:other-cluster. Each replica reports the
// findings policy.inherited and policy.conflict only for its own agents.
//
// # Destinations and names of other clusters
//
// Another cluster's Services, EndpointSlices, pods, DestinationRules, ServiceEntries and WorkloadEntries have no effect
// on a workload with an Envoy proxy, except for the endpoints of global Services. They do not count towards the limits
// of that workload's namespace either.
//
// For ztunnel, those kinds and Gateways add endpoints to a Service only if it is GLOBAL or absent in the client's
// cluster. They cannot take over the address or the waypoint of a local Service, a local pod or an entry in the root
// namespace.
//
// In secure naming, a client accepts another cluster's identities for a service only if its own cluster lists none. The
// finding naming.conflict reports an identity that one cluster's clients reject.
//
// A machine gets the destinations of the cluster that its machine.meshCluster names. That may be any cluster or, if the
// clusters are isolated, only the one with the machine's WorkloadEntry. `chancery mesh external` shows all clusters'
// objects merged, and `chancery why` uses the pod's cluster.
//
// # Memory
//
// A server keeps two copies of each cluster's destinations. Unless the clusters are isolated, it also keeps two copies
// of the policies.
package percluster
