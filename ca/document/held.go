package document

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// A revocation is held if it was stored while the proxies' first CRL could have cut off another CA; see package
// siblings. Its ID carries that mark: the second half is a checksum of the first half and the time. Every release and
// every downstream server keeps the ID and the time, so the mark needs no field and no new format.

// heldID returns the ID that the revocation has if it is held.
func (r *Revocation) heldID() string {
	random := r.ID[:len(r.ID)/2]
	sum := sha256.Sum256(fmt.Appendf(nil, "held %s %d", random, r.Time.UnixNano()))
	return random + hex.EncodeToString(sum[:4])
}

// Held reports whether the revocation has the mark.
func (r *Revocation) Held() bool { return r.ID == r.heldID() }

// HoldNewest marks the revocation that Document.Revoke has just added, and returns it.
func (s *DomainState) HoldNewest() Revocation {
	r := &s.Revocations[len(s.Revocations)-1]
	r.ID = r.heldID()
	return *r
}
