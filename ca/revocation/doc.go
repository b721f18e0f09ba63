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
// (ca/serials), so those of a whole fleet take a few kilobytes. The document binds each CRL number to a hash
// of its entries, so replicas sign independently without conflict (numbering.go). If the serials exceed the CRLs, the
// replicas divide the room by demand (room.go).
//
// Manager holds the one lock, and runs the steps in order (refresh.go).
//
// A root's CRL is empty, and is only for verifiers that check the whole chain (roots.go). Agents keep the newest one,
// so a replica without the root's key delays nothing.
//
// # Renewals of a revoked serial
//
// A revocation by serial also covers what was renewed from that certificate without a token, unless its reason is
// superseded (renewals.go). Earlier certificates, their other renewals, and whatever a token has obtained stay valid.
//
// Each such renewal names its ancestors, in the certificate and in its intent (ca.Ancestry). For the first 48
// certificates after a token, the list is complete. Every replica then refuses their descendants as soon as it has the
// document, and finds those in its own log in one search, whatever has expired, was pruned, or is in another log.
//
// For a later certificate, the replicas take rounds: each searches for the renewals of what the others have shared.
// Each round takes about a second and at least doubles the distance, so a thief cannot renew fast enough to stay
// ahead. The rounds need the intents of the certificates between, even expired ones. They stop at a log that is down,
// which is reported, and at entries that were deleted before the chain could expire. The default retention deletes
// those only on a full disk.
//
// An intent without an ancestry, such as that of an admin's refreshed certificate, is followed one step in each round.
// A server without an issuance log refuses the descendants of the first 48 too, but its own are on no CRL.
//
// Expired renewals stay in the status records and in Lists.Closing for `maxRenewalAge` plus `profile.maxTTL`, and at
// least for two days.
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
//
// # Published CRLs
//
// A starting server is not ready until it has searched its log. The server keeps a retired issuer's key only to sign
// its CRL, until the issuer expires or for 90 days.
//
// All CRLs share one increasing number, which is kept in the store. A CRL is valid from an hour before signing, for 7
// days or twice `profile.maxTTL`, whichever is longer. An entry stays for at least an hour after its certificate
// expires. CRLs have no issuing distribution point, because ztunnel rejects that extension.
//
// Entries beyond 50,000 have no reason code, and `revoke` warns beyond that number. With 200,000 entries, Envoy 1.40
// uses 73 MiB plus 11 MiB for each TLS context, and Envoy 1.36 uses 58 MiB for each. Siblings get at most 50,000
// entries. A pod's volume gets 10,000 or 1,000 if its node lacks the memory.
// Istio's proxies get 10,000 if the whole CRL does not fit in a ConfigMap.
//
// In those shorter CRLs, each revocation gets an equal share of the entries. A revocation by node or time has only one
// share, which an identity with very many certificates can fill. Revoking that identity by name too gives it a share
// of its own, and blocks it until `restore`.
//
// An agent that has lost its files, as a sidecar agent does with its pod, does not know a revocation until a replica
// that knows it sends CRLs.
//
// The server removes old revocations when you next run `revoke`. It removes one by serial once its certificate and all
// possible renewals have expired, and one by node or time after 90 days. An identity stays revoked until `restore`, and
// the server keeps its record for 90 more days.
//
// # A new issuer from files or an import
//
// Proxies need a new issuer's CRL before they meet its certificates. So such an issuer waits up to 10 seconds before it
// signs. While something is revoked, it also waits for disconnected agents, until they return or their certificates
// expire. So it does for an agent that disconnected while the server was still sending CRLs, because that agent still
// has them. Programs that poll their files get more time; see package rotate/controller. The wait also ends when the
// old issuer is about to expire.
//
// The servers save the old key for this wait, so the files can change while a server is stopped. With issuer.forgetKey,
// a server that restarts during the wait signs with the new key too early.
//
// A server stores the issuer's CRL each time it signs one. Once the old key is gone, the last stored CRL stays in
// effect, and lacks later revocations. With the `kubernetes` store, that CRL has at most 10,000 entries. An admin who
// plans to lower `profile.maxTTL` should do so well before changing the files.
//
// # Other CAs under the root
//
// Each CRL in a sibling's `files` must be a full one in PEM or DER, with a number, an authority key identifier and a
// next update. The server needs no credential to fetch the CRLs of a sibling's `server`. A downstream server that does
// not follow must be listed with its SPIFFE ID as `name`.
//
// A CA with an external root, siblings or downstream servers sends its proxies no CRLs while nothing is revoked. It
// also sends none if a sibling's `files` were never loaded, or its server answers that it has no CRLs, and `revoke`
// then exits with 2. If a sibling is lost, proxies keep all other CRLs, and Envoy rejects that sibling's workloads from
// two minutes before its CRLs expire. The CRLs of a plugged-in ca-crl.pem are withdrawn two minutes before they expire
// too.
//
// # Scoped admins
//
// A scoped admin can restore an identity only if scoped admins made all of its revocations. An admin who repeats such a
// revocation stores a second one; see ca/document/scoped.go.
//
// # The policy for revoked identities
//
// The DENY policy chancery:revoked-identities needs a `policy` section in the server's config. It does not apply in
// waypoints. After `restore`, an Envoy that the agent does not configure, and that has no CRLs, accepts even the
// identity's revoked certificates again. `policy status` lists the policy, but `policy explain` ignores it.
package revocation
