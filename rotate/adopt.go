package rotate

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file installs the roots and CRLs that arrive between renewals, and keeps them consistent with the SVID. The
// adopted bundle is the newest one that was accepted. CRLs cover an SVID if they include a current CRL of its issuer.

// Unfit is the error for a bundle against which the current SVID does not verify.
type Unfit struct{ err error }

// Error implements error.
func (u *Unfit) Error() string {
	return "the SVID in use does not verify against the new roots: " + u.err.Error()
}

// Unwrap returns the verification error.
func (u *Unfit) Unwrap() error { return u.err }

// version orders bundles, first by epoch and then by generation.
type version struct{ epoch, generation uint64 }

func versionOf(b *trust.Bundle) version { return version{b.Epoch(), b.Generation()} }

func (v version) before(o version) bool {
	return v.epoch < o.epoch || (v.epoch == o.epoch && v.generation < o.generation)
}

// Adopt installs the current roots and CRLs of the trust domain, including its migration bundles, and serves them with
// the SVID as one snapshot. It returns an *Unfit if the current SVID does not verify against the bundle (invariant 7),
// and a *trust.Older if the bundle has been superseded. An unfit bundle is installed with the next SVID that fits it.
//
// CRLs that do not cover the SVID's own issuer are out of date, and would cut off peers: once Envoy has any CRL, it
// rejects every leaf whose issuer has no current one. The SVID is renewed at once. Until then, the issuer's last CRL
// is served with the others, or none if it has no current one. A revoked SVID stays in use until the server issues a
// replacement.
func (k *Rotator) Adopt(b *trust.Bundle) error { return k.adopt(b, false) }

// Enforce is like Adopt, but also accepts roots against which the current SVID does not verify, as after the removal of
// a tainted root (decision D6). The caller must have verified that the CA, and not only a server, vouches for them.
// Up-to-date peers reject the SVID anyway, so it must not keep this workload on the old roots.
func (k *Rotator) Enforce(b *trust.Bundle) error { return k.adopt(b, true) }

// adopt implements Adopt and, if enforce is set, Enforce.
func (k *Rotator) adopt(b *trust.Bundle, enforce bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if b.Of(k.config.ID.Domain()) == nil { // after a migration, the ID's domain is no longer the primary one
		return fmt.Errorf("the bundle is of %s; expected %s", b.Domain(), k.config.ID.Domain())
	}
	// Without a valid SVID there is nothing to protect, so even an older bundle is accepted.
	if versionOf(b).before(k.rootsVersion) && k.hasValidSVID() {
		return k.olderError(b)
	}
	if k.current == nil {
		k.take(b)
		return nil
	}
	next, err := k.current.WithBundle(b, time.Now())
	if err != nil && !enforce {
		k.refused = b
		return &Unfit{err}
	}
	if err != nil {
		next = k.current
	}
	k.take(b)
	k.swap(next, b)
	return nil
}

// take makes a bundle the adopted one. The caller holds mu.
func (k *Rotator) take(b *trust.Bundle) {
	k.adopted = b
	k.rootsVersion = versionOf(b)
	k.refused = nil
}

// refusedFor returns the update that Adopt has refused, if it can be installed with a new SVID. The caller holds mu.
func (k *Rotator) refusedFor(next *trust.Identity) *trust.Bundle {
	b := k.refused
	if b == nil || versionOf(b).before(k.rootsVersion) {
		return nil
	}
	if _, err := next.WithBundle(b, time.Now()); err != nil {
		return nil
	}
	return b
}

// hasValidSVID reports whether there is an SVID within its validity period. The caller holds mu.
func (k *Rotator) hasValidSVID() bool {
	return k.current != nil && pki.Current(k.current.Leaf(), time.Now())
}

func (k *Rotator) olderError(b *trust.Bundle) error {
	return trust.NewOlder(fmt.Sprintf("the bundle has generation %d, but generation %d is already in use",
		b.Generation(), k.rootsVersion.generation))
}

// Withheld returns why the adopted CRLs are not served, or "" if they are served or there are none.
func (k *Rotator) Withheld() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.withheld
}

// bundleFor returns the bundle to serve with a new SVID: the newer of the response's and the adopted one, because a
// root update can overtake a response. It rejects an SVID that verifies only against superseded roots, which a stale
// server signed (decision D4), unless there is no valid SVID. The caller holds mu.
//
// Roots from a response are served under the last adopted generation, or 0 if there is none. A generation identifies
// roots and CRLs together, and a response has no CRLs (decision D22).
func (k *Rotator) bundleFor(next *trust.Identity) (*trust.Bundle, error) {
	from := versionOf(next.Bundle)
	if k.adopted != nil && !k.rootsVersion.before(from) {
		_, err := next.WithBundle(k.adopted, time.Now())
		switch {
		case err == nil:
			return k.adopted, nil
		case from.before(k.rootsVersion) && k.hasValidSVID():
			return nil, fmt.Errorf("invalid response: %w", k.olderError(next.Bundle))
		}
	}
	// An adopted bundle with a higher generation in an earlier epoch came from the thief of a key. Neither its
	// generation nor its CRLs are carried over.
	if k.adopted == nil || (k.adopted.Generation() > from.generation && k.adopted.Epoch() < from.epoch) {
		k.adopted = next.Bundle.WithGeneration(0)
	} else {
		k.adopted = next.Bundle.WithGeneration(k.adopted.Generation()).WithCRLs(k.adopted.CRLs()).
			WithFileCRLs(k.adopted.FileCRLs())
	}
	k.rootsVersion = from
	return k.adopted, nil
}

// crlWait is how long a new SVID waits for the CRL of its issuer.
const crlWait = 5 * time.Second

// awaitCRL waits for up to crlWait while serving the new SVID would withhold CRLs that list revoked certificates. After
// an outage, the first renewal can overtake the CRLs of an issuer that has appeared meanwhile.
func (k *Rotator) awaitCRL(ctx context.Context, next *trust.Identity) {
	wouldLose := func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		b := cmp.Or(k.refusedFor(next), k.adopted)
		if k.current == nil || b == nil || k.current.Bundle.CRLs().Empty() || b.CRLs() == nil {
			return false
		}
		_, withheld := k.withLastCRL(next.Leaf(), b)
		return withheld != ""
	}
	for end := time.Now().Add(crlWait); wouldLose() && time.Now().Before(end); {
		if !clock.Sleep(ctx, crlWait/100) {
			return
		}
	}
}

// recheckCRLs stops serving CRLs that have expired.
func (k *Rotator) recheckCRLs() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current != nil && k.adopted != nil && k.adopted.CRLs() != nil {
		k.swap(k.current, k.adopted)
	}
}

// swap serves an SVID with a bundle, without its CRLs if they do not cover the SVID, and returns the result. It
// notifies readers only if something changed. The caller holds mu.
func (k *Rotator) swap(id *trust.Identity, b *trust.Bundle) *trust.Identity {
	crls := b.CRLs()
	allCRLs := b.FileCRLs() // a revoked SVID is replaced even while proxies get no CRLs
	reason := ""
	covered := crls == nil || crls.Covers(id.Leaf(), time.Now()) == nil
	if !covered {
		b, reason = k.withLastCRL(id.Leaf(), b)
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
	k.signalIfRevoked(id, allCRLs)
	k.scheduleCover(id.Leaf(), covered)
	if k.current != nil && id.Leaf() == k.current.Leaf() && b.SameRoots(k.current.Bundle) &&
		b.Generation() == k.current.Bundle.Generation() && b.CRLs().Equal(k.current.Bundle.CRLs()) &&
		b.FileCRLs().Equal(k.current.Bundle.FileCRLs()) {
		return k.current
	}
	served := *id
	served.Bundle = b
	k.current = &served
	k.changed.Notify()
	return k.current
}

// withLastCRL adds the last served CRL of the leaf's issuer to the bundle, because a restore may have lost that CRL. If
// the CRLs still do not cover the leaf, it returns the bundle without CRLs, and the reason. The caller holds mu.
func (k *Rotator) withLastCRL(leaf *x509.Certificate, b *trust.Bundle) (_ *trust.Bundle, withheld string) {
	crls := b.CRLs()
	if k.current != nil {
		crls = crls.KeepingIssuerOf(leaf, k.current.Bundle.CRLs())
	}
	if err := crls.Covers(leaf, time.Now()); err != nil {
		return b.WithCRLs(nil), err.Error()
	}
	return b.WithCRLs(crls), ""
}

// signalIfRevoked wakes Run if the SVID is on a CRL, once for each SVID. The caller holds mu.
func (k *Rotator) signalIfRevoked(id *trust.Identity, crls *trust.CRLs) {
	err := crls.Check(id.Leaf())
	if err == nil || k.revokedLeaf == id.Leaf() {
		return
	}
	k.revokedLeaf = id.Leaf()
	k.config.Logger.Error("the current SVID was revoked; requesting a new one",
		"spiffe_id", k.config.ID.String(), "reason", err.Error())
	notify.Wake(k.revoked)
}
