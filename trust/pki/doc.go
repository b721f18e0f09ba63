// Package pki reads CA files and checks CA chains. Plugged-in files, parent CAs, imports and `inspect` all use it.
//
// A chain is accepted if its leaves work as both client and server in OpenSSL, Envoy and Go. Go counts because Istio's
// agents and ours verify the server with it.
//
// # Chains that only Go accepts
//
// A chain that Istio's agents would reject is refused. The following chains are not, because Go programs accept them.
// OpenSSL or Envoy rejects every SVID under them, so `authority init` warns, and the finding chain.rejected is
// critical:
//
//   - A CA has the subject of its issuer or of a root, and no key identifiers that tell the two apart.
//   - An authority key identifier names another certificate, or a key usage is empty.
//   - A CRL in `ca-crl.pem` or of a sibling revokes a CA in the chain.
//
// # Strict verifiers
//
// Python 3.13 verifies as `openssl verify -x509_strict` does. That rejects a CA whose basic constraints are not
// critical, whose subjectAltName is empty, or that lacks a key usage or a key identifier. `authority init` warns, and
// the status reports chain.weak. Only `chancery doctor` adds the flaws that few programs mind.
//
// `chancery inspect` does not know the trust domain or the server names, so it cannot check them against name
// constraints. `chancery doctor` does not warn about ML-DSA.
//
// # Supplied cross-certificates
//
// An external CA can cross-sign in three ways:
//
//   - The old root certifies the new root. The chain has the issuer under the new root, and then the cross-certificate.
//     A peer with only the old root accepts SVIDs while that is served.
//   - The new root certifies the old root. The chain has the issuer under the old root, and then the cross-certificate,
//     and an issuer under the new root follows later. A peer with only the new root accepts all SVIDs, and one with
//     only the old root accepts those of the first issuer.
//   - The new root certifies the key of the issuer, or of a CA above it. The admin supplies first the certificate from
//     the old root, and then that from the new. SVIDs verify under the old root until the phase activate, and under the
//     new root from then on.
//
// Each SVID carries the chain to its own root, followed by the cross-certificate and any intermediates above that. The
// server keeps serving it after the old root has left the bundle, and no rotation waits for the programs that this
// breaks. Once it is removed from the files, each SVID loses it at its next renewal.
//
// The server leaves a cross-certificate out of SVIDs in these cases:
//
//   - It fails the chain check, involves a tainted key, or is about to expire.
//   - In a migration, a root of the other trust domain has signed it.
//   - You have supplied another one for the same root that expires later.
//
// An SVID carries only one path, because OpenSSL and Envoy try only one. It never carries two certificates for the
// issuer, or for an intermediate CA.
package pki
