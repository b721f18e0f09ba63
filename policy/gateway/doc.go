// Package gateway reads the labels by which a workload at the edge of the mesh describes its clients. They are labels
// because those reach every enforcer and every command together with the workload's policies.
//
// # Which workloads are gateways
//
// A workload is a gateway if it has the label `chancery.dev/trusted-proxies`, `chancery.dev/https-ports`,
// `chancery.dev/proxy-protocol-ports` or `gateway.networking.k8s.io/gateway-name`. A waypoint is not one by that last
// label.
//
// The server does not report a TLS port that it knows nothing of, such as a `hostPort` or a machine's port.
//
// # HTTPS
//
// The proxy selects a certificate by SNI, and otherwise serves the first.
//
//   - To renew a certificate, update its Secret. The proxy loads it when the kubelet has updated the volume, usually
//     within a minute, and keeps its open connections.
//   - An update that has expired, is not yet valid or is unusable replaces no good certificate. `chancery status`
//     reports it as `gateway.certificate`. It also reports the last tenth of a certificate's lifetime, for at most 14
//     days.
//   - The proxy offers TLS 1.2 and 1.3, HTTP/1.1 and HTTP/2. The application gets HTTP/1.1 with `X-Forwarded-Proto:
//     https`. Only gRPC requests stay HTTP/2.
//   - A request's headers may have 96 KiB, and must arrive within 60 s. An HTTP/2 connection may have 128 streams.
//   - Give the port the mode DISABLE. STRICT refuses clients from outside the mesh. PERMISSIVE admits them, but then
//     clients with a proxy wrap their HTTPS in mesh mTLS, and fail.
//
// Without injection, give the agent the label and pass each certificate's directory to `chancery proxy bootstrap
// --https-cert-dir DIR --out envoy.json`. Then keep `chancery proxy certificates --https-cert-dir DIR --bootstrap
// envoy.json` running. It checks each renewal, and copies it into `envoy.json.https`, so run both commands as Envoy's
// user. Until its first run, the proxy loads whatever is renamed into the directory. After that, renewals need it.
// `gateway.certificate` reports a gateway where it is not running.
//
// # Paths and hosts
//
// A gateway delivers the resource that the client asked for. `/projects/group%2Fproject` and `/api/queues/%2F/orders`
// arrive unchanged. Only the escapes of letters, digits and `-._~` are decoded, as RFC 3986 allows. An ALLOW rule's
// `paths` match the forwarded path exactly, so `%2F` there does not match `%2f`.
//
// An application may decode a path, so the rules that restrict also match these forms of it, at every workload; see
// docs/traffic/policy.md. `policy explain` shows the forms, such as `path[merged]`:
//
//   - `decoded` has every escape decoded but those of slashes and percent signs.
//   - `resolved` also has `%2F` decoded, slashes merged and dot segments resolved, as most servers read a path.
//   - `merged` also has `%5C` as a slash and loses its `;` parameters, but keeps its dot segments.
//   - `collapsed` is `merged` with dot segments resolved.
//
// So a DENY of everything except `/projects/{*}` also denies `/projects/group%2Fproject`. Use an ALLOW for such a list.
//
// A gateway treats these requests as follows:
//
//   - `/%2Fadmin`, `/admin%5Cx`, `/users%3Adelete`: a rule that denies `/admin*` or `/users:delete` matches it. Without
//     one, it arrives unchanged.
//   - `//admin`, `/x/../admin`: policies and the application get `/admin`.
//   - An escape that hides a dot segment, as in `/x%2F..%2Fadmin`: 403.
//   - A `;` before the last segment: 403.
//   - The host `a.example.`: policies and the application get `a.example`.
//   - A host that is no name or address: 403.
//
// The proxy decodes paths with a Lua script, and has that only while a rule needs it. The script returns at once for a
// path that needs no decoding. Two labels change what a gateway forwards:
//
//   - `chancery.dev/decode-paths` is for when a backend's own rules, a template such as `/users/{*}` in an ALLOW, or a
//     Linkerd route relies on `%2F` arriving as `/`. Policies and the application get `%2F` and `%5C` as `/`, with
//     slashes merged and dot segments resolved. A rule that has `%2F` then never matches, and `{*}` no longer covers
//     `a%2Fb`.
//   - `chancery.dev/keep-paths` is for when the application needs `//` or `;` in its paths. The gateway then treats
//     paths as a sidecar does.
//
// List the allowed paths instead of denying some if the application ignores the case of paths, or decodes them twice.
// Deny `/admin*` rather than `/admin`, which `/admin/` and `/admin;x` pass. A suffix such as `*.env` has the same
// weakness.
//
// # Client addresses
//
// `chancery.dev/trusted-proxies` is the number of proxies in front of the gateway that each append to
// `X-Forwarded-For`, from 0 to 16. It determines the address that `remoteIpBlocks` and `remote.ip` match:
//
//   - A gateway without the label, or with `0`: the direct peer's address. The header has no effect.
//   - A gateway with `N`: the Nth entry from the end of the header, without its port. A request without the header has
//     the direct peer's. One whose header has no address there gets 403.
//   - Any other workload: the last entry of the header, as with Istio's sidecars, or the direct peer's.
//
// Some details depend on what is in front of the gateway:
//
//   - Count only proxies that read HTTP. For a load balancer that forwards TCP, use `0`, and let it keep the client's
//     address, as with `externalTrafficPolicy: Local`.
//   - If it sends the PROXY protocol instead, list the pod's ports in the label `chancery.dev/proxy-protocol-ports`,
//     such as `8080_8443`. The address in the header then stands for the direct peer's, except in `ipBlocks`.
//   - With 1 or more, or the PROXY protocol, a client that bypasses those proxies can choose its address. Admit only
//     them, with `ipBlocks`.
//   - The application's own peer is 127.0.0.6 or ::6, or 127.0.0.1 with `--inbound`. Only the kubelet's probes come
//     from 192.88.99.6 or 64:ff9b::c058:6306, as all clients of other workloads do. A change of the labels changes the
//     peer of new connections.
//   - The application gets the client's address in `X-Real-Ip` and `X-Envoy-External-Address`. `X-Forwarded-For` has
//     only the trusted entries, and then the direct peer.
//   - The proxy removes `Forwarded`, `True-Client-IP`, `X-Client-IP`, `X-Original-URL` and `X-Rewrite-URL`. With `0`,
//     it also removes a client's `X-Forwarded-*` headers. With more, your proxies must overwrite those that the
//     application trusts, such as `X-Forwarded-Host`.
//   - With traffic capture, the proxy closes an IPv4 connection whose PROXY header has IPv6 addresses, and the reverse.
package gateway
