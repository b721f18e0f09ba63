// Package revocation finds the certificates that match the revocations in the authority document, maintains a CRL for
// every issuer that may have unexpired leaves, and tells the request path whether an identity or serial is revoked.
//
// A revocation is first stored as a predicate. Everything else is derived from the document and the issuance log, by
// the same code after a crash. It takes effect in this order: the identity is denied new certificates, the certificates
// are found, and the CRLs are signed and published.
//
// A verifier that checks CRLs, such as Envoy, rejects every leaf of an issuer whose CRL it lacks. So either every
// issuer has a CRL, even an empty one, or none is published. If one issuer cannot sign CRLs at all, revocation works
// only by denying renewals, and every response reports that. After a temporary failure the last CRL stays in effect.
//
// Without an issuance log, revocation by node or time is refused. Logs that could not be searched are reported, and so
// are certificates that do not fit on the CRLs.
//
// The request path reads the predicates from the document, so no number of certificates can prevent or delay a denial.
//
// Each replica searches its own log, and shares the serials in its status record. Serials are encrypted counters
// (internal/lib/pki/serials), so those of a whole fleet take a few kilobytes. The document binds each CRL number to a hash
// of its entries, so replicas sign independently without conflict (replicas.go). If the serials exceed the CRLs, the
// replicas divide the room by demand (room.go).
//
// A root's CRL is empty, and is only for verifiers that check the whole chain (roots.go). Agents keep the newest one,
// so a replica without the root's key delays nothing.
//
// # Cutoffs and wrong clocks
//
// A revocation by node or by time has a cutoff, and so does `chancery restore`: certificates from before it are
// revoked, and later ones are not. A wrong clock would misplace the cutoff. Each server therefore also records its
// position in the issuance log, and the order of the log overrules the dates. A cutoff covers the certificates that
// were already in the log, even if their dates are later. A cutoff in the future spares the certificates that the
// server issues once its clock is right.
//
// Two cases still depend on the dates. A server without an issuance log refuses to renew the matching certificates
// until a future cutoff has passed. And if the clock of the revoking server is behind, another server misses the
// certificates that it issued between the cutoff and the real time. The vote on the time prevents that among replicas,
// but a downstream cluster and its parent do not vote.
package revocation
