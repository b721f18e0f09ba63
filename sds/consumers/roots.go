package consumers

import (
	"math/big"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// currentRoots tells which SVIDs peers already reject, so that they do not count as in use. The zero value knows of
// none. The table's lock guards it.
type currentRoots struct {
	bundle *trust.Bundle       // the current roots and CRLs; nil at first
	above  map[string][][]byte // the key IDs of the CAs above each issuer, as far as they are known
}

// learn records the CAs above an SVID's issuer.
func (r *currentRoots) learn(served *trust.Identity) {
	var above [][]byte // with a cross-certificate, the chain leads to several roots
	for _, c := range served.Chain {
		above = append(above, c.AuthorityKeyId)
	}
	if hasRoot(served.Bundle, above) {
		r.above = collect.Put(r.above, string(served.Leaf().AuthorityKeyId), above)
	}
}

// generation returns that of the bundle, or 0.
func (r *currentRoots) generation() uint64 {
	if r.bundle == nil {
		return 0
	}
	return r.bundle.Generation()
}

// migrating reports whether the CA has roots in two trust domains.
func (r *currentRoots) migrating() bool {
	return r.bundle != nil && len(r.bundle.Roots()) < len(r.bundle.All())
}

// hasRoot reports whether a bundle has a root with one of the key IDs.
func hasRoot(b *trust.Bundle, keyIDs [][]byte) bool {
	return slices.ContainsFunc(keyIDs, func(id []byte) bool { return pki.HasID(b.All(), id) })
}

// rejected reports whether a consumer's SVID is on its issuer's CRL, or its root has left the bundle. A revoked SVID
// that was left in files still counts, because most programs that use files check no CRL.
func (r *currentRoots) rejected(c *consumer, h *handed) bool {
	if r.bundle == nil {
		return false
	}
	if root, known := r.above[string(h.Issuer)]; known && !hasRoot(r.bundle, root) {
		return true
	}
	if c.InMemory == "" && len(c.streams) == 0 {
		return false
	}
	serial, ok := new(big.Int).SetString(h.Serial, 16)
	return ok && r.bundle.CRLs().Lists(h.Issuer, serial)
}

// dropRejected removes the SVIDs of disconnected consumers for which rejected is true, so that a restart does not bring
// them back.
func (r *currentRoots) dropRejected(all []*consumer) (changed bool) {
	for _, c := range all {
		if n := len(c.SVIDs); len(c.streams) == 0 {
			c.SVIDs = slices.DeleteFunc(c.SVIDs, func(h handed) bool { return r.rejected(c, &h) })
			changed = changed || len(c.SVIDs) != n
		}
	}
	return changed
}

// inUse returns the last expiry of the SVIDs that a consumer may present, by issuer and overall. A connected consumer
// whose SVIDs are all rejected still has an overall expiry: it may get a new SVID at any time, so it needs the roots.
func (r *currentRoots) inUse(c *consumer, now moment) (issuers map[string]time.Time, until time.Time) {
	issuers = map[string]time.Time{}
	for i := range c.SVIDs {
		h := &c.SVIDs[i]
		rejected := r.rejected(c, h)
		if h.expired(now) || (rejected && len(c.streams) == 0) {
			continue
		}
		until = clock.Later(until, h.NotAfter)
		if key := string(h.Issuer); !rejected && h.NotAfter.After(issuers[key]) {
			issuers[key] = h.NotAfter
		}
	}
	return issuers, until
}
