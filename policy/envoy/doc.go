// Package envoy compiles one workload's policies for Envoy: HTTP and TCP filters in evaluation order (CUSTOM, tokens,
// AUDIT, DENY, ALLOW), the same filters as named ECDS extensions, and complete inbound listeners.
//
// policy.Effective.For has already dropped what a proxy cannot see. Anything else that Envoy cannot match exactly is an
// error. Access is never widened: requests that need an unusable provider are denied.
//
// An HTTP filter checks each request, but a network filter checks only new connections, so these filters close no open
// connection. Package mesh/ecds has the denied ones closed.
//
// # The path of a call through a waypoint
//
// A call goes from the client's ztunnel to the ztunnel of the waypoint's pod. That one verifies the caller, and names
// it to Envoy in a PROXY header, so the connection itself has neither the caller's certificate nor its address. Envoy
// applies the Service's policies, and then picks a backend in its own cluster.
//
// The manifests of `chancery proxy waypoint` include the policy to-waypoint, which admits every connection at the
// waypoint's ztunnel and leaves the decision to the Service's policies. A DENY and an ALLOW policy make the backends
// admit only the waypoint. Until those exist, the commands status and why report that clients can avoid the waypoint.
//
// A backend gets the client's SPIFFE ID in X-Forwarded-Client-Cert. So does a CUSTOM provider, which for gRPC also gets
// it in the metadata chancery-peer.
//
// A waypoint selects the Service by the address that the client dialed, and its own cluster's address wins. It closes
// connections to ServiceEntries and WorkloadEntries. On a port without a declared protocol, and at a pod's address,
// HTTP must start within a second.
//
// # A waypoint's calls to pods
//
// Clients use only the waypoint's pods on the network of the pod that they call. The waypoint closes a connection to a
// pod that does not use it. For policy explain, name such a call with --service any.pod.
//
// The status reports a Service's policy that clients can avoid by dialing its pods through the waypoint.
//
// # A waypoint's failover
//
// Clients of a global Service use the nearest ready waypoint by zone, among the clusters where the Service has a ready
// pod. Calls to a local Service fail if its cluster loses the waypoint or the pods.
//
// ztunnel chooses the cluster for each connection. When a waypoint has lost a global Service's pods, it answers the
// next request on each open HTTP connection with 503, and closes the connection.
//
// # Who can name a caller to a waypoint
//
// Envoy trusts the PROXY header, so only ztunnel may connect to its port 15088 on loopback. When the waypoint starts,
// the node's capture installer adds one nftables rule to the pod, for IPv4 and IPv6. The rule resets each connection to
// that port which lacks ztunnel's socket mark, 1337, including one from kubectl exec or port-forward. It redirects
// nothing.
//
// A process with NET_RAW or NET_ADMIN in the pod can set that mark. The generated pod drops all capabilities, but most
// added containers have NET_RAW.
package envoy
