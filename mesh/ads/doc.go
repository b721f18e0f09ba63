// Package ads configures a stock Envoy over the agent's socket. It serves listeners, clusters and endpoints by
// incremental ADS, derived from the mesh table and the workload's mTLS modes. Certificates, roots and policy filters
// come from the agent's SDS and ECDS, which these resources refer to.
//
// Resources of a destination are built once and shared by all proxies that see it alike (catalog.go, outbound.go).
// The rest belong to one proxy. config.go assembles them from its inputs (inputs.go), with a builder for each
// kind of listener.
//
// The package does not use go-control-plane's server and caches. They order responses by type, but cannot withhold one
// endpoint set until its cluster is accepted, or resend it when an unchanged name warms again. They also keep a version
// for each resource and stream, which a node with many pods cannot afford.
//
// Envoy holds only the addresses that its application dials. Each captured connection waits for a cluster that is named
// after its address (dispatch.go). The agent applies kube-proxy's rules, including session affinity (endpoints.go).
//
// Envoy avoids dead endpoints by itself, with retries and outlier detection (failover.go). The endpoints that affinity
// or topology hints exclude are therefore lower priorities, not absent. Keepalive and a limit on retransmissions find
// dead peers (sockets_linux.go).
//
// The proxy reads no more of a connection than it must. A client's proxy detects protocols in a network filter, which
// loses no bytes (detect.go), and passes HTTP/2 to a pod's own address on as TCP (direct.go).
//
// Envoy selects a filter chain before it can see late or encrypted bytes. So the TCP chains of ports with protocol
// detection check the client's first line again, and close HTTP (policy/wasm/httpguard).
//
// # Outdated proxies
//
// The agent refuses an Envoy before 1.40, and a bootstrap without internal listeners (outdated.go). It ends each ADS
// stream of such a proxy with the reason, logs that once, and tells the servers, whose finding is proxy.outdated. An
// Envoy that reports no version is not refused.
//
// A refused proxy that starts gets no listener, and never becomes ready. One that was running, as when its agent is
// upgraded, keeps its listeners, clusters and endpoints:
//
//   - SDS and ECDS still serve it. So its certificates are renewed, and it enforces new CRLs, policies and STRICT.
//   - It learns of no new endpoint, and closes a connection to an address that it has not looked up before.
//   - It can still reach the hosts outside the mesh that were open to it.
//
// # Listeners
//
// Envoy receives captured outbound traffic on port 15001 of the loopback interface, and inbound traffic on port 15006.
// Port 15021 opens once Envoy has its configuration, certificate and policies.
//
// A proxy that is started with `--inbound 8443=8080/http --outbound 5432=shop/db:5432` has only those listeners.
//
// In this example, clients connect to port 8443, and the proxy forwards them to the application on 127.0.0.1:8080. The
// application reaches the service `shop/db` by connecting to 127.0.0.1:5432. Policies refer to the application's port,
// 8080.
//
// Bind the application to 127.0.0.1, or clients can bypass the proxy. Linkerd's policies always admit 127.0.0.1, so
// they admit every local process that connects from that address.
//
// # Inbound connections
//
// The port's mode decides what the proxy does with each kind of client:
//
//   - A mesh proxy that uses mTLS is authenticated, except under DISABLE, where its bytes are passed on undecrypted.
//   - Plaintext is passed on, except under STRICT, where the connection is closed.
//   - Other TLS is passed on undecrypted. Under STRICT, it is authenticated if the client has an SVID, and otherwise
//     closed.
//
// The proxy takes a port's protocol from the port's Linkerd Server, from `--inbound`, or from the Services in the pod's
// namespace that list the pod's IP. If none of them declares it, the proxy detects the protocol.
//
// An HTTP application finds the caller's identity in the header `X-Forwarded-Client-Cert`. That does not hold on a port
// that is declared as TCP, or if the application terminates TLS itself. In those two cases the proxy changes no header
// and applies no HTTP rule.
//
//   - In some protocols, such as MySQL's, the server speaks first. Such a connection starts 1 s late if the client uses
//     plaintext, or if the port has no declared protocol.
//   - The proxy uses the client's HTTP version towards the application. A client that makes its own mTLS connection can
//     negotiate HTTP/2, as `curl` does. It then gets 502 if the application speaks only HTTP/1. With `curl`, add
//     `--http1.1`.
//
// Two fixed delays protect a change to or from DISABLE. Clients switch between plaintext and mTLS 1 s after the change,
// and a port still accepts mTLS for 5 s after it enters DISABLE. A proxy that needs longer to apply the change, as on
// an overloaded node, can lose requests until it has done so.
//
// The proxy logs an open plaintext connection only at random times, on average every 50 s.
//
// # Policies on TCP
//
// Envoy's policy filters act on a client's first bytes. So where a policy may deny a TCP connection, an internal
// listener checks it at the handshake, and only then connects to the application (precheck.go). That needs no agent. A
// denied client reads the end of the stream. The proxy logs the denial when that client sends or closes.
//
//   - The precheck asks no CUSTOM provider, because Envoy would not tell the provider who the client is. It also cannot
//     test a server name or metadata. Those checks wait for the client's first bytes.
//   - It knows only the first URI of a certificate. An SVID has no other.
//   - If the application resets a connection, the client reads the end of the stream. If it does not listen, the proxy
//     logs the event `connect_failed`. A waypoint's line for a connection that passed the precheck lacks the backend.
//
// # Protocol detection
//
// The proxy treats a connection as TCP in any of these cases:
//
//   - The client sends nothing for 1 s, and the application has not answered HTTP alone on that port (late.go). The
//     status 400 does not count as HTTP. An answer on a TCP connection that stays open for 10 s counts as another
//     protocol. The proxy remembers up to 100 ports of each kind until it exits.
//   - The first bytes are no request line.
//   - The client's ALPN announces no HTTP.
//
// An HTTP request on such a connection would escape the policies' HTTP rules. So the server's proxy checks the client's
// first line, whenever it arrives. If the line looks like an HTTP request or a header of the PROXY protocol, the proxy
// closes the connection and logs a warning. The line counts as a request if it has an HTTP version, if it starts
// with a word in upper case and a path, or if a second word follows a usual method. Common HTTP servers accept each of
// those. None accepts the "CONNECT {" of NATS, so that passes.
//
// These cases need the port's protocol to be declared:
//
//   - An HTTP client has been silent for 1 s before the port's first answer. Its request fails, because Envoy cannot
//     move a connection to another filter chain. Late requests also fail through a waypoint. They succeed if the
//     client has a proxy and the Service port is 80, 443, 3000, 5000, 8000, 8008, 8080, 8081, 8443, 8888, 9080 or 9090.
//     On those ports, the client's proxy waits for the first bytes.
//   - The server speaks first on one of those ports. Clients with a proxy hang. Declare the port as TCP.
//   - A port has answered HTTP, and the first client of another protocol is silent for 1 s. That client fails. Declare
//     the port as TCP.
//   - A client sends plaintext, and closes with its first bytes. The server's proxy may drop them (inspection.go).
//     Declaring the port as TCP helps only if its mode is DISABLE. A waypoint may drop them on any port.
//   - Another protocol starts with a line that counts as a request, such as RTSP, the PROXY protocol or Redis' inline
//     `GET`. The proxy closes the connection. Declare the port as TCP.
//   - The application serves HTTP after a first line that matches none of these rules, or accepts control characters
//     within a method. The proxy does not notice the request. Declare the port as HTTP.
//
// The check needs Envoy's V8 runtime, which the official builds have. Without it, Envoy rejects the listener and stays
// unready.
//
// # Outbound connections
//
// An unknown address is one that belongs to no destination in the registry. With `mesh.passthrough`, the proxy passes a
// connection to it through unchanged. Without that setting, the proxy closes the connection, unless a ServiceEntry
// opens its host. A connection to a service's port never passes through, even if the service has no usable endpoint. An
// endpoint of a headless Service is reachable whether or not it is ready.
//
// In a DestinationRule with the mode `SIMPLE` or `MUTUAL`, `sni` defaults to the service's full host name, and
// `subjectAltNames` defaults to the SNI. The roots default to `/etc/ssl/certs/ca-certificates.crt`. Envoy reloads the
// files, except the `caCertificates` of a `SIMPLE` rule for a Service.
//
// A proxy starts without destinations. When the application first connects to an address, the proxy looks it up at its
// agent. The proxy's memory therefore depends on what the application calls, not on the size of the mesh.
//
//   - The first connection to an address waits for the lookup. It keeps waiting while the agent restarts or asks a
//     server. After 30 s, the proxy closes the connection and logs the flag `NC`. It never passes the connection
//     through instead.
//   - At the first lookup, Envoy warns once that the `initial fetch timed out` for clusters. The warning is harmless.
//
// If Envoy rejects an update, for example because a file is missing, it keeps the previous listener, or the previous
// cluster with its endpoints.
//
// The page `/proxies` on the agent's metrics address lists each proxy's state and errors. A node agent or machine agent
// serves this page only if that address is on loopback.
//
// # Differences from kube-proxy
//
// In the mesh, the client's proxy chooses the endpoint instead of kube-proxy. It follows kube-proxy's rules for ready
// and terminating endpoints, dual stack, `internalTrafficPolicy`, `sessionAffinity` and topology hints, with these
// differences:
//
//   - The proxy balances HTTP by request instead of by connection. For a pod's own address, see direct.go.
//   - A client whose node is unknown, such as a VM, uses all endpoints of a Service with `internalTrafficPolicy:
//     Local`.
//   - If a Service has no endpoint, the proxy accepts the connection, and then closes it or answers with 503.
//   - `sessionAffinityConfig` has no effect. A client can move to a newer endpoint when its agent restarts, or when its
//     proxy drops an unused destination.
//   - The proxy treats node ports, load balancer addresses and `externalIPs` as unknown addresses. It does not use mTLS
//     for them, so a STRICT workload refuses the connection.
//   - Explicit listeners and calls to ext_authz providers use endpoints of both IP families, and have no session
//     affinity.
//   - If Cilium replaces kube-proxy, set `socketLB.hostNamespaceOnly: true`. Otherwise Cilium replaces the Service's
//     address with a pod's address before the proxy sees the connection. The proxy then treats it as a connection to a
//     pod IP, and applies neither the Service's identities nor its DestinationRules.
//
// # HTTP
//
// The proxy preserves the case of header names, reason phrases and trailers. A request or response can have up to
// 10,000 headers, with up to 1 MiB in total.
//
// A `CONNECT` request, or an upgrade such as WebSocket or SPDY, becomes a tunnel once the application accepts it.
// Policies check the request that opens the tunnel.
//
// The client sees these failures:
//
//   - The application does not listen, or closes the connection without a response: the client gets a closed
//     connection, or a reset HTTP/2 stream. The access log has status 503 with the flag `UF` or `UC`. An HTTP/2 client
//     that has dialed the pod's own address gets that 503, which is UNAVAILABLE in gRPC.
//   - No endpoint, a failed TLS handshake, or a lost connection between two proxies: the client gets 503.
//
// A server can close an idle connection just as a proxy reuses it. To hide that, the proxy closes a connection to its
// own application after 1.8 s without a request. It also repeats a `GET`, `HEAD` or `OPTIONS` request once, if that
// connection fails before any response. Other requests can still fail if the application's keep-alive timeout is
// shorter than 1.8 s, and any request can if the server has no proxy.
//
// A request that an application may have received goes to no further pod, whatever its method.
//
// The proxy rejects or changes these requests:
//
//   - `OPTIONS *`: 404.
//   - Bytes outside ASCII in a URL: 400. Percent-encode them.
//   - An HTTP/1 method that Envoy does not know: 400. It knows those of HTTP and WebDAV.
//   - An absolute URL, as to a forward proxy: the server gets only the path and `Host`.
//   - A path with `.` or `..` segments: it is normalized before policies and the application see it, unless
//     `policy.pathNormalization` is NONE.
//   - An upgrade to TLS or HTTP/2: the proxy removes the upgrade from the request, because policies could not check
//     later requests.
//   - An upgrade in a request with a body: the proxy removes the upgrade from the request. If the body is chunked, it
//     answers 403.
//   - A WebSocket handshake that the application declines: the response may lose its body.
//   - Plaintext HTTP, or a line that counts as HTTP, at the start of a `CONNECT` tunnel: the server's proxy closes the
//     tunnel and logs why.
//   - A request that lasts over 10 s, with a URL or token of over 64 KiB: its connection is closed if a policy tests
//     requests.
//   - An upgrade over HTTP/2: it is not offered to the client.
//
// It has these further effects:
//
//   - The proxy adds `X-Forwarded-Proto` and a missing `Date`, and removes hop-by-hop headers. The names `X-Envoy-*`
//     and `X-Chancery-*` are reserved.
//   - Authentication that is bound to a connection, such as NTLM, needs a TCP port.
//   - If a response closes the connection while the client still uploads, the client may see a reset instead of it.
//   - Each injected Envoy uses one inotify instance as user 1337. For more than 128 such pods on a node, raise
//     `fs.inotify.max_user_instances`.
//
// # Envoy's default limits
//
// docs/reference/limits.md has the limits that remain. For clients with a certificate and for the pod's application,
// these defaults of Envoy 1.40 are lifted (limits.go, http.go, filters.go):
//
//   - Timeouts: 15 s for a response, 5 minutes for an idle or unflushed stream, 1 hour for an idle HTTP or TCP
//     connection, 1 s for a delayed close, and 5 s for connecting to the application.
//   - Circuit breakers: 1,024 connections, requests and pending requests, and 3 retries.
//   - Headers: 100 of them, 60 KiB in total, and 64 KiB for one over HTTP/2.
//   - HTTP/2 flow control: 1,024 streams, and 24 MiB of unread data on a connection.
//   - HTTP/2 guards: 250 calls that end early without a response; 1,000 canceled streams; the limits on unsent, empty,
//     priority and window frames; and closing a connection for one malformed message.
//
// The guard on calls that end early is lifted in the bootstrap, so a running proxy keeps it until it restarts.
//
// These defaults stay, because no correct call notices them:
//
//   - A pooled connection to another pod closes after 1 hour without a request.
//   - A draining HTTP/2 connection accepts new streams for 5 s after the proxy has announced its end.
//   - Envoy limits neither the requests and accepted connections of one event, nor the duration of a request or
//     connection, nor the number of requests on a connection.
//
// # Dead peers
//
// An application's TCP keepalive probes reach only its own proxy, so they cannot detect a dead peer. The proxy
// therefore sends its own probes on every connection that leaves or enters the pod, including connections to addresses
// outside the mesh. When a peer is dead, the proxy closes the connection to the application. That takes at most 60 s
// after data that the peer does not acknowledge, and otherwise 165 s.
//
//   - An idle connection survives a network outage of 140 s. One with unacknowledged data survives about 25 s.
//   - Before Linux 6.15, the limit of 60 s needs `net.ipv4.tcp_retries2=6`. Whoever installs the capture rules sets it, if the
//     pod has the kernel's default. A pod's own init container usually may not. There, and without capture, set it
//     yourself. Otherwise a connection with unacknowledged data stays open for 15 minutes, as it would without a proxy.
//   - Since Linux 6.15, a proxy with capture needs `net.ipv4.tcp_orphan_retries=16` instead, which is set in the same
//     way. Without it, a connection that the proxy has closed loses its unsent data if the reader pauses for 3 s. For
//     that reason, the inbound connections of a proxy without capture follow `tcp_retries2` on every kernel.
//   - On the older kernels, a slow network delays the close of a connection with unacknowledged data. It takes about 40 s
//     if a round trip takes 100 ms. If the peer had stopped reading before it died, it takes minutes.
//
// # Dead endpoints
//
// A client's proxy detects and avoids dead endpoints without help. This also works while its agent or the servers are
// down.
//
//   - The proxy makes up to five attempts for an HTTP request, as long as no application has received the request. This
//     holds for every method. It makes up to nine attempts for a TCP connection. An attempt at an address that does not
//     answer takes 2 to 3 s.
//   - After two failed connections in a row, the proxy stops using the endpoint for 30 s. Each time this happens again,
//     the pause grows by 30 s, up to 5 minutes. If all endpoints are paused, the proxy uses all of them. An error
//     response from an application never counts as a failure.
//
// Retries do not cover these cases:
//
//   - On a TCP port, the endpoint's proxy runs but its application does not listen. The client's connection is closed
//     instead of retried, until a Chancery server reports the endpoint as not ready. In a terminating pod, this lasts
//     only about 0.2 s after the application stops listening.
//   - An HTTP client times out within 3 s, before the attempt has failed. The proxy does not count a failure, so it
//     keeps using an endpoint that does not answer.
//   - The proxy sent a request on an open connection to a peer that has died. The request fails after the time given
//     under Dead peers. It is not repeated, because the peer may have received it.
//   - The proxy has received more than 1 MiB of the request's body, or the request goes through a Kuma egress. The
//     proxy makes only one attempt. The failure still counts towards pausing the endpoint.
//
// # Access logs
//
// The two proxies of a call write about 1.2 kB together. With the setting `exceptions`, a proxy logs only:
//
//   - refusals and failures, which include every status from 400 and gRPC's errors except `UNKNOWN`;
//   - calls without mesh mTLS, such as those of a gateway's clients and those to outside hosts;
//   - matches of AUDIT policies, and what a dry run would deny.
//
// A pod can still log everything, with the annotation `chancery.dev/access-log: all`. The other value, `exceptions`,
// has no effect, because a pod cannot log less than the mesh's value. For a proxy that is not injected, use `proxy
// bootstrap --access-log exceptions`. Metrics and the closing of connections do not depend on this setting.
//
// An outbound line has the field `host` if the client called an outside host by name, or sent another `Host` to the
// port of one. A line with the event `refused` or `dropped` has `client`, `server` and `reason`, and one with
// `handshake_failed` has `client`, `server` and `failure`. `dry_run_allow_result` is `denied` if no ALLOW rule of a dry run matched.
//
// `policy simulate` can replay the inbound lines, so it needs the full log. The lines omit queries, headers and tokens,
// because those can hold secrets. If a request has a verified JWT, the field `request_principal` is `ISSUER/SUBJECT`.
// Otherwise it is an empty string. No other claim is logged.
//
// # Metrics
//
// A proxy whose metrics are off answers 404. The pod annotation `chancery.dev/metrics: "false"` overrides the server's
// setting. Port 15021 exposes no other part of Envoy's admin interface, and accepts no query parameters.
//
// Each name starts with `envoy_chancery_`. The label `peer` is the client's SPIFFE ID for inbound traffic, and the
// server's for outbound traffic. It is empty for plaintext. It is also empty after a failed handshake, so that an
// unverified certificate cannot create a series.
//
//   - `inbound_requests_total` counts HTTP requests, when they end.
//   - `inbound_connections_total` counts connections of any protocol, when they end.
//   - `inbound_open_seconds_total` counts the seconds that TCP connections and HTTP requests stay open, added in steps
//     of 10 s. Its rate is the number of long-lived connections and requests.
//   - `inbound_denials_total` counts requests and connections that the proxy refused or closed.
//   - `inbound_dropped_total` counts connections that ended while the proxy inspected them. It has no labels.
//   - `outbound_requests_total` counts HTTP requests, when they end.
//   - `outbound_connections_total` counts connections that are proxied as TCP, when they end. That includes HTTP/2 to a
//     pod's own address.
//
// A denial has one of these reasons:
//
//   - `policy`: an authorization policy or its external provider denied the request or connection.
//   - `token`: a RequestAuthentication rejected the JWT.
//   - `closed`: an open connection became forbidden.
//   - `plaintext`: the port is STRICT, and the client did not use mesh mTLS.
//   - `certificate`: one side rejected the other's certificate.
//
// The number of series is limited:
//
//   - Each counter has at most 2,000 series in a proxy. Envoy drops the increments of further series, and counts them
//     in `envoy_server_stats_overflow_counter`.
//   - A series that does not change for one to two hours is removed, and starts from zero if it returns.
//
// # Envoy's extensions that are not hardened
//
// Chancery's configuration uses the extensions below, which the Envoy project rates as alpha or as not hardened against
// untrusted peers. For a crash or resource exhaustion, that project makes a security release only if the extension is
// hardened. A peer that can connect to a proxy reaches most of them before any policy can deny it.
//
//   - filters.network.wasm, filters.http.wasm, wasm.runtime.v8 (alpha; security posture: unknown): closing connections
//     that a policy now denies, detecting protocols, and checking first lines and upgrades. The modules are Chancery's
//     own.
//   - filters.network.set_filter_state, filters.http.set_filter_state (alpha; security posture: unknown): passing
//     values between filters.
//   - filters.http.header_mutation (alpha; security posture: unknown): setting and removing headers.
//   - http.early_header_mutation.header_mutation (alpha; security posture: hardened): the same, before routing.
//   - access_loggers.extension_filters.cel (alpha; security posture: unknown): selecting what is logged and reported.
//   - access_loggers.stats (work in progress; security posture: needs trusted peers): a sidecar's metrics by peer, only
//     if you turn them on.
//   - tls.cert_validator.spiffe (alpha; security posture: needs trusted peers): verifying peers of several trust
//     domains.
//   - filters.listener.http_inspector (stable; security posture: needs trusted peers): protocol detection.
//   - transport_sockets.raw_buffer (stable; security posture: needs trusted peers): connections without the proxy's
//     TLS.
//
// The source of these ratings is Envoy's extensions_metadata.yaml at commit ea3aa5eb, which is older than Envoy 1.40.
// The row for access_loggers.stats is from the documentation of Envoy 1.37.
package ads
