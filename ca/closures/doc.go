// Package closures decides in an agent which open connections a revocation closes. Package mesh/ecds closes them.
//
// CRLs cannot decide that. They omit expired certificates, which a connection can outlive, and they do not say whether
// a revocation was routine. So a server sends the revocations that close connections, and the agent matches them with
// the peer's certificate.
//
// # Cutoffs
//
// A cutoff is the time before which a revocation covers the certificates of an identity, of a node or of everyone. A
// certificate does not say exactly when it was issued. While it is valid and the agent has its issuer's CRL, it is
// within a cutoff only if that CRL lists it. So no connection closes that a new handshake would admit. The agent also
// estimates the time from NotBefore. That spares the last two seconds before the cutoff, unless the certificate's entry
// has the time of the cutoff. A revocation by time alone spares every valid certificate that is not listed, which may
// be that of another CA under the root.
//
// # Stolen roots
//
// A proxy reports only the peer's leaf, and a thief can give that any issuer name and key identifier. So a connection
// from before the root's removal stays open only if its leaf verifies with the current roots and the issuers of the
// CRLs. An honest connection therefore closes once if it began under a still older root, or if its issuer belongs to
// another CA whose CRL the agent lacks. Peers of federated trust domains keep theirs, unless the agent
// merges their roots into ROOTCA.
//
// # JWT-SVIDs
//
// The same list says which JWT-SVIDs the agent refuses: those of a revoked identity, and those from before its restore.
// A token names no serial and no node, and other revocations do not affect it.
//
// # Other CAs
//
// The revocations of a sibling, a parent or another downstream cluster arrive only as CRL entries. Such an entry closes
// connections if its reason is keyCompromise, but only while the CRL has it. A following cluster adopts its parent's
// revocations of identities, so those always close.
package closures
