package document

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// Once Envoy has any CRL, it refuses every leaf whose issuer has none. So the first revocation could cut off another CA
// under the same root. A revocation that is stored while that may happen is "held": it does not turn on the proxies'
// CRLs. Package siblings has the details.
//
// The ID of a held revocation marks it as such: the second half is a checksum of the first half and the time. Every
// release and every downstream server keeps the ID and the time, so the mark needs no field and no new format.

// heldID returns the ID that the revocation has if it is held.
func (r *Revocation) heldID() string {
	random := r.ID[:len(r.ID)/2]
	sum := sha256.Sum256(fmt.Appendf(nil, "held %s %d", random, r.Time.UnixNano()))
	return random + hex.EncodeToString(sum[:4])
}

// Held reports whether the revocation's ID marks it as held.
func (r *Revocation) Held() bool { return r.ID == r.heldID() }

// HoldNewest marks the revocation that Document.Revoke has just added as held, and returns it.
func (all Revocations) HoldNewest() Revocation {
	r := &all[len(all)-1]
	r.ID = r.heldID()
	return *r
}
