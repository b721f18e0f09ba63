package rotate

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// Unfit is the error of a bundle that the SVID in use does not verify against.
type Unfit struct{ err error }

// Error says why.
func (u *Unfit) Error() string {
	return "the SVID in use does not verify against the new roots: " + u.err.Error()
}

// Unwrap returns the details.
func (u *Unfit) Unwrap() error { return u.err }

// Adopt takes over the roots and CRLs of the trust domain as they are now, and those of its kin; they show with the SVID as one snapshot. It
// refuses, by an *Unfit, a bundle that the SVID in use does not verify against (invariant 7), and by a *trust.Older one that has
// been replaced.
//
// CRLs under which the SVID itself would be refused, though it is on none, are out of date and would cut peers off:
// Envoy refuses every leaf of an issuer without a current CRL once it has any. They are kept, and shown as soon as they
// fit. An SVID that is on them is replaced as soon as the server gives another; until then it stays.
func (k *Keeper) Adopt(b *trust.Bundle) error { return k.adopt(b, false) }

// Enforce is Adopt for roots that do not vouch for the SVID in use any more, by the word of the authority and not of a server alone:
// that of a root that is tainted, say (decision D6). It works for no peer that knows, and must not keep us from knowing.
func (k *Keeper) Enforce(b *trust.Bundle) error { return k.adopt(b, true) }

func (k *Keeper) adopt(b *trust.Bundle, enforce bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if b.Of(k.config.ID.Domain()) == nil { // a migration makes another one of the authority's domains the first
		return fmt.Errorf("the bundle is of %s; expected %s", b.Domain(), k.config.ID.Domain())
	}
	if b.Generation() < k.rootsGeneration && k.hasValidSVID() {
		return k.olderError(b)
	}
	if k.current == nil {
		k.adopted, k.rootsGeneration = b, b.Generation()
		return nil
	}
	next, err := k.current.WithBundle(b, time.Now())
	if err != nil && !enforce {
		return &Unfit{err}
	}
	if err != nil {
		next = k.current
	}
	k.adopted, k.rootsGeneration = b, b.Generation()
	k.swap(next, b)
	return nil
}

// works reports whether there is an SVID that has not ended. mu is held.
func (k *Keeper) hasValidSVID() bool { return k.current != nil && time.Now().Before(k.current.NotAfter()) }

func (k *Keeper) olderError(b *trust.Bundle) error {
	return trust.NewOlder(fmt.Sprintf("the bundle has generation %d, but generation %d is already in use",
		b.Generation(), k.rootsGeneration))
}

// Withheld says why CRLs that were adopted are not shown; "" if they are, or if there are none.
func (k *Keeper) Withheld() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.withheld
}

// newest returns the bundle to show with a new SVID: the newer of that which came with it and the one that there is; a change of
// roots can overtake an answer. An SVID that only roots vouch for which have been replaced is refused: a server that was asleep
// signed it (decision D4). mu is held.
//
// Roots of an answer are shown under the generation that Adopt took last, 0 before: what stands for a generation are its roots and
// its CRLs, and an answer has none of those (decision D22).
func (k *Keeper) bundleFor(next *trust.Identity) (*trust.Bundle, error) {
	from := next.Bundle.Generation()
	if k.adopted != nil && from <= k.rootsGeneration {
		_, err := next.WithBundle(k.adopted, time.Now())
		switch {
		case err == nil:
			return k.adopted, nil
		case from < k.rootsGeneration && k.hasValidSVID():
			return nil, fmt.Errorf("invalid response: %w", k.olderError(next.Bundle))
		}
	}
	if k.adopted == nil {
		k.adopted = next.Bundle.WithGeneration(0)
	} else {
		k.adopted = next.Bundle.WithGeneration(k.adopted.Generation()).WithCRLs(k.adopted.CRLs())
	}
	k.rootsGeneration = from
	return k.adopted, nil
}

// look brings what is shown in line with the time. mu is not held.
func (k *Keeper) recheckCRLs() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current != nil && k.adopted != nil && k.adopted.CRLs() != nil {
		k.swap(k.current, k.adopted)
	}
}

// swap shows an SVID with a bundle that it verifies against, less CRLs that do not fit, if that is anything new. It
// returns what is shown. mu is held.
func (k *Keeper) swap(id *trust.Identity, b *trust.Bundle) *trust.Identity {
	crls := b.CRLs()
	reason := ""
	if crls != nil {
		if err := crls.Covers(id.Leaf(), time.Now()); err != nil {
			b, reason = b.WithCRLs(nil), err.Error()
		}
	}
	if reason != k.withheld {
		k.withheld = reason
		if reason == "" {
			k.config.Logger.Info("CRLs are served again", "spiffe_id", k.config.ID.String())
		} else {
			k.config.Logger.Error("not serving CRLs, because proxies would reject peers that are not revoked",
				"spiffe_id", k.config.ID.String(), "reason", reason)
		}
	}
	k.signalIfRevoked(id, crls)
	if k.current != nil && id.Leaf() == k.current.Leaf() && b.SameRoots(k.current.Bundle) &&
		b.Generation() == k.current.Bundle.Generation() && b.CRLs().Equal(k.current.Bundle.CRLs()) {
		return k.current
	}
	served := *id
	served.Bundle = b
	k.current = &served
	close(k.changed)
	k.changed = make(chan struct{})
	return k.current
}

// noteRevoked wakes Run if the SVID is on a CRL, once for each SVID. mu is held.
func (k *Keeper) signalIfRevoked(id *trust.Identity, crls *trust.CRLs) {
	err := crls.Check(id.Leaf())
	if err == nil || k.revokedLeaf == id.Leaf() {
		return
	}
	k.revokedLeaf = id.Leaf()
	k.config.Logger.Error("the current SVID was revoked; requesting a new one",
		"spiffe_id", k.config.ID.String(), "reason", err.Error())
	select {
	case k.revoked <- struct{}{}:
	default:
	}
}
