// Package trust provides SPIFFE IDs, trust domains, immutable bundles with their CRLs, SVIDs with their keys, and the
// verification of peer certificates.
//
// An Identity is one consistent snapshot of leaf, key, intermediates and bundle, which NewIdentity has verified.
//
// Verification rejects everything that the SPIFFE standards require, even where common libraries do not: a leaf whose
// ID has no path, a second URI SAN, a CA certificate used as a leaf, or an ID over 2,048 bytes. CRLs that would make a
// proxy reject every peer are rejected too. The package issues no certificates, opens no connections and does not
// depend on Kubernetes.
//
// # Differences from go-spiffe 2.9.0
//
// Chancery rejects an ID whose scheme or trust domain has upper-case letters, instead of converting them.
//
// Unlike Chancery, go-spiffe:
//
//   - accepts IDs without a path, IDs over the length limits, and leaves without the key usage digitalSignature;
//   - ignores extended key usage, and does not check the peer again when a TLS session is resumed;
//   - rejects a whole bundle if it has an entry that the standard says to ignore, such as an ML-DSA root. SPIRE does so
//     too;
//   - cannot load an SVID with an ML-DSA key;
//   - requires kid in a JWT-SVID, but accepts other header parameters, and tokens that expired up to a minute ago;
//   - follows any redirect from a bundle endpoint, and does not check the response's status or size.
package trust
