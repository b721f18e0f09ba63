// Package sds serves identities and trust bundles on the agent's Unix socket: to proxies over Envoy SDS v3 (state of
// the world, delta and fetch), and to workloads over the X.509 and JWT profiles of the SPIFFE Workload API. It also
// serves gRPC health and reflection.
//
// Config.Attest identifies each caller and returns a Source of Views. Every response is built from one View, so its
// key, chain and bundle always match. Server.Streams reports what each stream was sent and has acknowledged.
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
package sds
