package authority

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
)

// A replica that cannot reach the store keeps signing from the last document that the store confirmed. Meanwhile the
// other replicas may finish a rotation and remove the root that it signs under. This file limits the expiry of its
// certificates, so that none outlives that root's place in the bundle.

// maxStale is how long a document may go unconfirmed by the store before Bounded caps certificate lifetimes.
const maxStale = 30 * time.Second

// maxWindow is the upper limit of Issuers.window.
const maxWindow = time.Hour

// cappedIssuer is an issuer whose certificates expire by a fixed time.
type cappedIssuer struct {
	of    *ca.Issuer // the issuer without the limit
	until time.Time
	as    *ca.Issuer // its copy with the limit
}

// Bounded returns i, or a copy whose certificates expire before a rotation can remove its root. It makes the copy if
// confirmed, the time at which the store last confirmed the document, is more than maxStale ago. If the certificates
// would be too short-lived to be useful, it returns ca.ErrNotReady.
func (h *Issuers) Bounded(i *ca.Issuer, state *document.DomainState, confirmed, now time.Time) (*ca.Issuer, error) {
	r := state.Rotation
	if now.Sub(confirmed) <= maxStale || r == nil || r.FromRoot == "" {
		return i, nil
	}
	onlySuccessorSigns := r.HasSigned() && r.Phase != document.PhaseIssue && !r.Held
	if onlySuccessorSigns {
		return i, nil
	}
	mayBeRemoved := func(root string) bool { // in phase issue, a rollback removes the new root
		return root == r.FromRoot || (r.Phase == document.PhaseIssue && root == r.ToRoot)
	}
	x := state.Authorities.Get(document.KindIssuer, i.SKI())
	if x == nil || !mayBeRemoved(x.RootID()) {
		return i, nil
	}
	root := x.RootID()
	cache := &h.capped
	if root != r.FromRoot {
		cache = &h.cappedSecond
	}
	end := r.NotBefore
	if end.IsZero() { // no leader has set it yet, and any leader would set a later time
		end = r.Since.Add(h.window())
	}
	if left := end.Sub(now); left < h.minLifetime() {
		return nil, fmt.Errorf(
			"%w: the store has not confirmed this server's authority document since %s, and its signing root %s "+
				"may be removed from the bundle as early as %s",
			ca.ErrNotReady, text.Time(confirmed), root, text.Time(end))
	}
	if have := cache.Load(); have != nil && have.of == i && have.until.Equal(end) {
		return have.as, nil
	}
	next := &cappedIssuer{i, end, i.Until(end)}
	cache.Store(next)
	return next.as, nil
}

// window is the minimum time between the start of a rotation and the removal of a root: the shortest maximum leaf
// lifetime, up to maxWindow.
func (h *Issuers) window() time.Duration {
	shortest := maxWindow
	for _, p := range h.config.Profiles {
		shortest = min(shortest, p.MaxTTL())
	}
	return shortest
}

// minLifetime is the shortest useful leaf lifetime. A shorter leaf would expire before it is renewed.
func (h *Issuers) minLifetime() time.Duration {
	least := time.Minute
	for _, p := range h.config.Profiles {
		least = min(least, p.DefaultTTL()/10)
	}
	return least
}
