// Package verifiers has the table of what each program that verifies certificates accepts: key algorithms, signature
// schemes and constraints. Adoption, imports, ceremonies and the gates of rotations all consult it, and the table in
// docs/integrations/verifiers.md is generated from it.
//
// # How consumers are identified
//
//   - Envoy counts as the version that it sends. A build with a TLS library other than the default BoringSSL is
//     unknown.
//   - Istio's sidecar, ztunnel and Linkerd's proxy are identified by the API that they call, without a version.
//   - Chancery's agent and commands count as the Go version that they were built with.
//   - `svid fetch` or `svid watch` that writes or prints its key counts as the value of `--verifier`, and is otherwise
//     unknown.
//   - Another Workload API client counts as the value of its header chancery-verifier, and is otherwise unknown.
//     java-spiffe counts as an unknown program, except that it rejects cross-certificates.
//   - Consumers beyond the first 500 of one agent are unknown. So are a Kubernetes certificate request, a federated
//     trust domain, and a downstream server that does not follow.
//   - The Kubernetes API server counts as Go in an unknown version, if the server has a webhook other than the chart's
//     warning about volumes.
//
// # How the table is tested
//
// A tested cell comes from a TLS handshake with the real program. For SPIRE 1.17, the test only loads a bundle, and for
// go-spiffe it only loads an SVID. "Go" is crypto/tls. Whether a program with go-spiffe accepts ML-DSA roots and
// issuers depends on its version of Go.
//
// # ML-DSA
//
// Since 1.27.4, Go does not announce that it accepts ML-DSA signatures on certificates, so OpenSSL presents no SVID to
// it. Envoy 1.40 verifies ML-DSA chains by default, but needs settings to present or accept an ML-DSA leaf. Envoy 1.36
// rejects those settings. Proxies that the agent configures always have them, so a rotation drains none of their
// connections. `chancery policy compile --mldsa` adds them to the listener that it prints.
//
// A session ticket contains the client's whole chain, and Envoy's TLS inspector closes a connection whose ClientHello
// exceeds 16 KiB. With ML-DSA-87, or ML-DSA-65 under an intermediate CA, such a listener must not issue tickets.
// Proxies that the agent configures, and listeners from `policy compile`, issue none.
//
// Under an external ML-DSA root, the server generates ML-DSA keys for the issuers that it requests. The finding
// keys.svid-type reports a classical issuer under such a root, or a `keys.svidType` that awaits a rotation. An
// ML-DSA-65 root's signature adds 3.3 kB to each handshake.
package verifiers
