// Package linkerd parses Linkerd's inbound policy objects (policy.linkerd.io, and Gateway API routes attached to a
// Server) and resolves them into each workload's port policies.
//
// It fails closed. A policy with a missing or invalid authentication grants nothing, and an invalid Server or route
// with no earlier valid version closes the ports that it may mean.
//
// # Sources
//
// Policies in files need no setup. To read them from a cluster, the config needs the group linkerd, even if it is
// empty. The server then also watches pods and Namespaces. If it cannot read Namespaces, it uses those that it stored
// last.
//
// A route from a file needs no status. A route from a cluster applies only while its status.parents shows it as
// Accepted by the controller linkerd.io/policy-controller. A route that has no Server among its parents is ignored.
//
// The admission webhook warns that ServerAuthorization is deprecated. If one selects Servers by label, "chancery policy
// convert" writes one policy for each Server that matches now.
//
// # Policies
//
// If several Servers select a port, the oldest applies, then the first by name. A policy's target is in its own
// namespace. It cannot be a Service, because a pod cannot tell which Service a client called, or a CronJob, whose pods
// name only their Job.
//
// An AuthorizationPolicy can require any number of MeshTLSAuthentications, ServiceAccounts and NetworkAuthentications,
// and a client must satisfy all of them. An empty list allows every client.
//
//   - The authentications may be in other namespaces. Anyone who can edit them there then controls whom the policy
//     admits.
//   - A client has a DNS name and a SPIFFE ID. One of the two must satisfy all of the policy's identity requirements;
//     it cannot meet some with each.
//   - Linkerd's own admission webhook rejects a policy with two authentications of one kind.
//
// A service account of the local trust domain matches both its Linkerd name and its SPIFFE ID. So one policy covers
// clients with Linkerd's proxy and clients with Envoy.
//
// If a policy requires two authentications of one kind, the server compares each entry of one with each entry of the
// other. Each namespace may use 262,144 such comparisons, and its policies use them in the order of their names. A
// policy that would exceed the limit grants nothing, and its ResolvedRefs is false.
//
// # Ports of the proxy
//
// A manifest lacks the container that Linkerd injects. So commands resolve the names linkerd-admin and linkerd-proxy to
// 4191 and 4143, unless a container declares them or the pod opts out. They follow the pod's annotations
// config.linkerd.io/admin-port and inbound-port, but not those of its Namespace.
//
// # Routes
//
// GRPCRoutes apply only if the Server's proxyProtocol is gRPC, and HTTPRoutes only if its protocol is HTTP or unknown.
// Matching routes are compared by host, length of the matched path, number of headers, number of query parameters, and
// method, in that order. In a tie, the oldest wins.
//
// # Default policies
//
// A change to a Namespace's annotations applies at once and on every kind of proxy, whether the Namespace comes from a
// file or a cluster. But if Linkerd's injector has copied an annotation to a pod, that copy stays and takes precedence.
// If a pod has a sidecar agent and its host name differs from the pod's name, the pod's own annotations are ignored,
// and only those of the Namespace apply.
//
// The access policy audit makes Linkerd's proxy log the request. On Envoy it sets the access log hint, like Istio's
// AUDIT.
//
// # Invalid objects
//
// The server stores the last valid version of each Server and route, and keeps it across restarts.
//
//   - An invalid policy, authentication or ServerAuthorization grants nothing, even if an earlier version did. A policy
//     whose authentication is missing or invalid has ResolvedRefs false.
//   - An invalid Server without a valid version closes its port. If the port cannot be read either, all ports are
//     closed.
//   - If an invalid route has no valid version, no request matches any route on its Servers.
//   - A route is invalid if it has a mirror, rewrite, CORS, external authorization or extension filter, more than 32
//     parents, or a regular expression of more than 5,000 instructions.
//   - An invalid default-inbound-policy counts as deny, with a warning. Linkerd itself would use the cluster's default.
//   - If a Server selects its port by name and the workload's pod is unknown, every port without another Server is
//     closed.
package linkerd
