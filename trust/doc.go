// Package trust provides SPIFFE IDs, trust domains, immutable bundles with their CRLs, SVIDs with their keys, and the
// verification of peer certificates.
//
// An Identity is one consistent snapshot of leaf, key, intermediates and bundle, which NewIdentity has verified.
//
// Verification rejects everything that the SPIFFE standards require, even where common libraries do not: a leaf whose
// ID has no path, a second URI SAN, a CA certificate used as a leaf, or an ID over 2,048 bytes. CRLs that would make a
// proxy reject every peer are rejected too. The package issues no certificates, opens no connections and does not
// depend on Kubernetes.
package trust
