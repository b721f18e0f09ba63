// Package sds serves identities and trust bundles on the agent's Unix socket: to proxies over Envoy SDS v3 (state of
// the world, delta and fetch), and to workloads over the X.509 and JWT profiles of the SPIFFE Workload API. It also
// serves gRPC health and reflection.
//
// Config.Attest identifies each caller and returns a Source of Views. Every response is built from one View, so its
// key, chain and bundle always match. StreamSet.Status reports what each stream was sent and has acknowledged.
//
// An unknown name never closes a stream. No validation context is sent that would accept every peer, such as one
// without roots, no file outside Config.Files is read, and no key is logged.
//
// A proxy can request these names:
//
//	default              the chain and key of the caller's first identity
//	spiffe://TD/PATH     that identity of the caller, in any of the CA's trust domains
//	ROOTCA               a validation context with the roots of the CA's trust domains; see Config.FederateROOTCA
//	spiffe://TD          a validation context for one trust domain; that of a former one accepts no peer
//	ALL                  the SPIFFE validator, with the roots of each trusted domain
//	service:NS/NAME      a validation context that accepts only the service's identities
//	file-cert:CERT~KEY   a chain and key from files
//	file-root:CA         a validation context with the roots in a file
//	proxy-files:[PATHS]  the names of files that the proxy reads and reloads itself
//
// # Validation contexts
//
// ALL and the name of a federated domain yield a config for Envoy's SPIFFE validator, so each domain's roots verify
// only its own identities. They have no CRLs. When a federated domain is removed, its context accepts no peer; an agent
// that is down applies that once it reaches a server. federateROOTCA does not affect the proxies that the agent
// configures.
//
// Envoy combines the SAN matchers of its default_validation_context with those from SDS, and accepts a peer that
// matches any. ROOTCA has no matchers. A service: name has these results:
//
//   - Until the Service has been looked up, or if the server has no naming, Envoy waits for the secret. After
//     initial_fetch_timeout, connections through that cluster fail.
//   - If the Service does not exist or has no identities, Envoy accepts no peer.
//   - Local identities are accepted, during a migration in both trust domains.
//   - If all identities are federated, those whose domain's bundle is known are accepted, without CRLs.
//   - If there are both kinds, only the local ones are accepted, because a federated root could otherwise sign for a
//     local identity. The federated ones need a Service of their own.
//
// The agent sends file-cert: and file-root: secrets again when the files change. An Envoy that does not get its roots
// from the agent cannot acknowledge them, so a rotation waits until its SVID has expired.
//
// # CRLs in Envoy
//
// Envoy counts a handshake with a revoked peer in ssl.fail_verify_error, and does not resume earlier sessions. It
// checks only leaves (only_verify_leaf_cert_crl), because an offline root has no current CRL. Once it has any CRL, it
// rejects every leaf whose issuer lacks a valid one. The agent therefore keeps the previous CRLs if new ones do not
// verify.
//
// # SPIFFE's standards
//
// The socket has mode 0666, and uses no TLS and no client credentials, because the kernel identifies the caller. The
// Workload API's WIT methods return Unimplemented. JWT-SVIDs may use the nine RS, ES and PS algorithms.
//
// The standard says that the API must not be extended. Chancery does extend it for chancery svid and the CSI driver,
// which send the header chancery-acknowledge: true. Their responses have further fields, and they acknowledge each
// through a separate service. Every other client gets only the standard's fields.
package sds
