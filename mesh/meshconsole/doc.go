// Package meshconsole adds the pages Mesh and Access to the web console of `chancery ui`. They need a server that reads
// policies. Access explains a request, as `chancery policy explain` does.
//
// A server's export lacks the protocols that Services declare. So a port goes by its name in the pod, or by a
// well-known number such as 3306. Any other port is taken as HTTP, and a page says where plain TCP would differ.
//
// For each namespace, Mesh counts the workloads that require mutual TLS on every port, and those that deny by default.
// Dry-run and AUDIT policies do not count. Neither does an ALLOW policy with an empty rule, or a default policy of
// Linkerd other than deny. A workload with a policy that no proxy enforces is in neither column.
//
// In the graph, a caller is a service account. The console decides sample requests for every known identity. A
// solid line means that all are allowed, and a dashed line that only some are. The graph leaves out revocations, and
// the paths that Linkerd opens for the kubelet's probes.
//
// Mesh and Access list the workloads of agents, and the pods that secure naming watches. Beyond 20,000 such pods, they
// are marked as incomplete. The pods of a Deployment, StatefulSet, DaemonSet or Job form one workload, by labels such
// as pod-template-hash. If an agent's labels lack these, each pod is a workload of its own.
package meshconsole
