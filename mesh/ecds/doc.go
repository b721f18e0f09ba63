// Package ecds serves a workload's policies to Envoy as filter configurations, over ECDS v3 (state of the world, delta
// and fetch) on the agent's socket, and reports which proxies have acknowledged them.
//
// It fails closed: if no policies arrive, proxies get filters that deny everything. If policies do not compile, the
// previous ones stay in effect. A proxy that rejects a filter is sent a stricter one. An unknown name does not affect
// the others.
//
// The resource names follow. Append @PORT if the listener's port is not the workload's, and on a waypoint
// then /NAMESPACE/NAME for the Service.
//
//	chancery.http.custom, .ext_authz, .jwt, .audit, .deny, .allow    HTTP filters, in this order
//	chancery.tcp.custom, .ext_authz, .audit, .deny, .allow           network filters, in this order
//	chancery.tcp.precheck_deny, .precheck_allow                      only for the agent's own listeners
//	chancery.tcp.close                                               closes connections; has no suffix
//	chancery.tcp.mark                                                has them logged; only for the agent's own listeners
//
// A new filter applies only to new connections and requests. The package therefore also serves Envoy's access log
// service, to which proxies report those that are open, and closes the ones that the policies now deny.
//
// Envoy reports each open connection every 10 s, and a WebAssembly filter closes those that the agent names. Clients
// choose much of a report's size and content, so Envoy must not drop reports, and the agent decodes them one at a time
// as they arrive. Reports have no headers, so the agent remembers when each rule was added or removed, and closes the
// older requests that the change may forbid (history.go).
//
// Envoy applies each filter's update separately, so the package orders the updates (transition.go).
//
// # Updates
//
// Until the agent has policies, it denies with the rule nothing-known, and its /readyz fails. If Envoy rejects custom,
// deny or allow, the agent replaces it with a stricter filter. Any other filter keeps its previous version. Until Envoy
// accepts an update of that filter, policy changes that allow more do not take effect on that port.
//
// A request that both the old and the new policies deny stays denied throughout a change. This does not hold just after
// the agent has restarted, or if Envoy takes more than a second to acknowledge a filter.
//
// A change to CUSTOM policies or RequestAuthentications can deny allowed requests for some milliseconds. During that
// time, the old rules can see claims that the new policies verified, and the reverse.
//
// CUSTOM providers of the type agent use the cluster chancery_agent. The type of chancery.http.decode is
// envoy.extensions.filters.http.lua.v3.Lua. On TCP, the metadata of dry runs and AUDIT is in
// envoy.filters.network.rbac.
//
// # Open connections
//
// The agent closes TCP connections, upgraded connections, and HTTP and gRPC streams, even idle ones. It does so after a
// new DENY, a removed ALLOW, a change to STRICT or the revocation of either side's identity. Each TLS filter chain
// needs transport_socket_connect_timeout, or a client can delay its handshake and use the CRLs and filters of the time
// when it connected.
//
// The agent logs "closing a connection that cannot be checked against the policies" if it cannot decide. That can
// happen after a change to a rule that tests headers, metadata, the server name in an application's own TLS, or a token
// that was not verified when the request began. Even without a change, it closes a connection if:
//
//   - the method, host, path and token claims exceed 64 KiB together, or the claims are not UTF-8, and a policy of the
//     workload tests any of these;
//   - the certificate has more than 8 SPIFFE IDs, or a URI of more than 2,048 bytes;
//   - the report has no IP addresses, as on a listener for a Unix socket;
//   - the report exceeds 16 KiB, and Envoy sends over 64 MiB of reports at once.
//
// These limits remain:
//
//   - Nothing is closed while the agent is down. The agent catches up within 30 s after it is back. If it has lost its
//     cached policies, it closes only the connections that a report shows to be denied.
//   - The agent does not ask CUSTOM providers about open connections. It does not close a connection because its token
//     has expired, or because a RequestAuthentication has changed, unless that now requires a token.
//   - On a port whose Linkerd routes match headers, a request stays open while any route of the port admits its client.
//   - A denied HTTP/2 stream closes its whole connection, with that client's other streams.
//
// # Dry runs
//
// The agent also reviews each open connection as if the workload's dry runs were enforced, and has the proxy log those
// that it would close (dryrun.go). It does so separately for DENY policies, ALLOW policies and Linkerd's audit mode.
// The line follows within about 25 s of a change of the policies, and every 10 minutes. A TCP connection gets one line
// each time. An HTTP connection gets one or two for each of its open streams, since closing it would end them all.
// If the agent stops between marking a connection and hiding the mark, the line repeats every 10 s until it is back.
//
// # Revoked certificates
//
// Package ca/closures decides on a peer's certificate. Proxies that the agent configures show it that certificate at
// both ends, in a second kind of report (revoked.go), and before HTTP requests (peer_check.go). While the agent has
// closures, that check costs each inbound request a call of Lua. It cannot end earlier, because a client can keep its
// connection open with requests that Envoy answers before any filter.
//
//   - Only the peer's proxy closes a connection for a revoked serial or node, because Envoy does not report its own
//     certificate's serial.
//   - An HTTP connection that stays idle closes at its next request. Under a stolen root, an honest client without a
//     proxy then has to repeat that request.
//   - Where a proxy has no CRLs, a revoked certificate can still open a TCP connection, which closes at its first
//     report. A client's proxy can then also still reach a server that is revoked by serial or node.
//
// # Waypoints that the agent does not configure
//
// A waypoint gets only the policies that name it or its Services in targetRefs. A policy on its Gateway or GatewayClass
// applies to all requests. A policy on a Service applies only to requests for that Service.
//
// The chancery policy commands find a waypoint's Services by the label istio.io/use-waypoint, but agents do not read
// that label. List the same Services in gateway.services. Otherwise a command and the agent can disagree about a
// request that names no Service, or a Service in another namespace.
//
// A namespace's policies are confidential, so a waypoint for a Service in another namespace must be in the servers'
// policy.waypoints. Otherwise it denies all requests, with the policy chancery:unlisted-waypoint.
//
// A ServiceEntry is named as serviceentry:NAMESPACE/NAME, in a filter's suffix, in the ext_authz metadata
// chancery-service, and in the commands' flag --service.
//
//   - If you name a Service that the waypoint does not serve, all its requests are denied. Without gateway.services,
//     the agent cannot detect a misspelled name in the waypoint's own namespace, and applies only the Gateway's
//     policies to it.
//   - If you name no Service, the agent cannot tell whether a policy for only some of the Services applies. Such a
//     policy can then only deny: DENY and CUSTOM apply, ALLOW never matches, and a RequestAuthentication denies
//     everything.
package ecds
