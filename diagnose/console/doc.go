// Package console serves the read-only web console of `chancery ui` on a loopback address.
//
// Each page is rendered from answers that the replicas give during the request, so it never shows cached health. Only
// RPCs that a viewer may call are used.
//
// # Pages
//
// Mesh and Access need a server that reads policies. Access explains a request, as `chancery policy explain` does. A
// search of Nodes for "offline" lists the machines whose agent is not connected, and a search of Identities for
// "revoked" lists revoked certificates.
//
// Overview and Rotation update themselves. Every other page checks the servers' health every 10 seconds, and is loaded
// again when a replica stops or starts to answer.
//
// A search of Identities or Revocations for a whole serial, a SPIFFE ID or its path also reads the issuance logs. It
// makes the calls of `revoke --dry-run` and `log search`, so the audit log records those. An identity matches in all of
// the CA's trust domains. The console applies the revocations by their times, which a wrong clock can misplace; see
// package ca/revocation. It does not search the logs of downstream clusters.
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
//
// # Security
//
// The console checks the Host header, and accepts only GET. The session's cookie is HttpOnly and SameSite. Browsers
// send a cookie to every port of a host, so the console limits it to a random path. Stopping the command ends all
// sessions. A sandboxed browser may be unable to read open.html, and must then be given the printed URL.
package console
