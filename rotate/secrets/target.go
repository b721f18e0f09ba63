package secrets

import (
	"crypto/x509"
	"encoding/hex"
	"net/url"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust/pki"
)

// Reason is why a Secret needs a renewal. It completes the sentence "It is renewed, because".
type Reason string

// The reasons, in the order in which they are checked.
const (
	Revoked       Reason = "its certificate is revoked"
	Postdated     Reason = "its certificate is not valid yet, as after a wrong clock"
	StolenRoot    Reason = "it has a stolen root"
	OtherRoot     Reason = "its certificate is not under the root that signs now"
	LacksRoot     Reason = "its ca.crt lacks a root"
	RemovedRoot   Reason = "its ca.crt has a root that was removed"
	UnknownIssuer Reason = "its issuer has no CRL, as after a restore of the CA"
	OtherChain    Reason = "the cross-certificate was stopped or resumed"
	Unknown       Reason = "its contents are not known"
)

// maxSkew is how far the clock of the replica that signed a certificate may be ahead, without a renewal.
const maxSkew = time.Minute

// Target is what the CA would give each Secret now. It is for one goroutine.
type Target struct {
	state   *document.DomainState
	revoked *revocation.Set
	now     time.Time

	roots    []string // the IDs of the bundle's roots
	active   string   // the ID of the root that signs outside a rotation's share
	stolen   map[string]time.Time
	revoking bool
	crossed  map[string]bool // by issuer ID: its leaves are now sent with a cross-certificate
	ids      map[*x509.Certificate]string
}

// NewTarget returns the target of a state. revoked may be nil if revocations do not matter to the caller.
func NewTarget(s *document.DomainState, revoked *revocation.Set, now time.Time) *Target {
	t := &Target{
		state: s, revoked: revoked, now: now, stolen: s.Taints().StolenRoots(), revoking: s.Revoking(now),
		crossed: map[string]bool{}, ids: map[*x509.Certificate]string{},
	}
	for a := range s.Authorities.OfKind(document.KindRoot) {
		t.roots = append(t.roots, a.ID)
	}
	for a := range s.Authorities.OfKind(document.KindIssuer) {
		if a.State == document.StateActive {
			t.active = a.RootID()
		}
		t.crossed[a.ID] = t.crossed[a.ID] || len(s.CrossSigning().Certificates(a, now)) > 0
	}
	return t
}

// Due returns why a Certificate's Secret needs a renewal, or "". It is urgent if the owner's renewal windows and policy
// do not apply.
func (t *Target) Due(c *certmanager.Certificate) (_ Reason, urgent bool) {
	r := t.state.Rotation
	replacesRoot := r != nil && r.Kind == document.KindRoot
	theft := replacesRoot && r.Reason == document.ReasonCompromised
	// A pause keeps every Secret on its side. In prepare, the new root may still lack its issuer.
	waits := replacesRoot && (r.Paused != nil || r.Phase == document.PhasePrepare)
	switch {
	case t.active == "":
		return "", false
	case c.Content == certmanager.Unknown && !waits && (replacesRoot || t.revoking):
		return Unknown, theft
	case c.Content != certmanager.Issued:
		return "", false
	case t.revoked != nil && t.revoked.Identity(c.Secret.ID.String()): // no renewal can succeed before a restore
		return "", false
	case t.IsRevoked(c.Secret):
		return Revoked, true
	case c.Secret.NotBefore.After(t.now.Add(maxSkew)): // cert-manager would leave it unusable until then
		return Postdated, true
	case waits:
		return "", false
	}
	why := t.differs(c.Secret)
	switch stolen := slices.ContainsFunc(c.Secret.Roots, t.isStolen); {
	case why == RemovedRoot && stolen:
		return StolenRoot, true
	default:
		return why, why != "" && (theft || stolen)
	}
}

// differs returns how a Secret differs from what a renewal would give it, or "".
func (t *Target) differs(s *certmanager.Secret) Reason {
	root := t.rootOf(s)
	crossed, known := t.crossed[hex.EncodeToString(s.IssuerKeyID)]
	switch {
	case root != t.signingRoot(s):
		return OtherRoot
	case slices.ContainsFunc(t.roots, func(id string) bool { return !t.has(s.Roots, id) }):
		return LacksRoot
	case t.hasRemovedRoot(s):
		return RemovedRoot
	case !known:
		return UnknownIssuer
	case crossed != t.hasCross(s, root):
		return OtherChain
	}
	return ""
}

// signingRoot returns the ID of the root under which a Secret would be renewed.
func (t *Target) signingRoot(s *certmanager.Secret) string {
	if r := t.state.Rotation; r != nil && r.Phase == document.PhaseIssue && r.Gives(s.ID) {
		return r.ToRoot
	}
	return t.active
}

// rootOf returns the ID of the root that a Secret's chain leads to first. It does not look up the issuer, whose key may
// have an entry under two roots.
func (t *Target) rootOf(s *certmanager.Secret) string {
	id := hex.EncodeToString(s.IssuerKeyID)
	for _, c := range s.Chain {
		if t.has(s.Roots, id) && !isIntermediate(c, s.Roots) {
			break
		}
		id = hex.EncodeToString(pki.ParentID(c, s.Roots))
	}
	return id
}

// isIntermediate reports whether a certificate of a chain is not a cross-certificate of one of the roots.
func isIntermediate(c *x509.Certificate, roots []*x509.Certificate) bool {
	return !slices.ContainsFunc(roots, func(r *x509.Certificate) bool { return pki.SameCA(r, c) })
}

// hasCross reports whether a Secret's chain continues beyond its root.
func (t *Target) hasCross(s *certmanager.Secret, root string) bool {
	return slices.ContainsFunc(s.Chain, func(c *x509.Certificate) bool {
		return t.idOf(c) == root && !isIntermediate(c, s.Roots)
	})
}

func (t *Target) hasRemovedRoot(s *certmanager.Secret) bool {
	return slices.ContainsFunc(s.Roots, func(c *x509.Certificate) bool { return !slices.Contains(t.roots, t.idOf(c)) })
}

func (t *Target) isStolen(root *x509.Certificate) bool {
	_, is := t.stolen[t.idOf(root)]
	return is
}

// IsRevoked reports whether a Secret's certificate is revoked.
func (t *Target) IsRevoked(s *certmanager.Secret) bool {
	if t.revoked == nil || !t.revoking {
		return false
	}
	is, _ := t.revoked.Certificate(&x509.Certificate{
		SerialNumber: s.Serial, URIs: []*url.URL{s.ID.URL()}, NotBefore: s.NotBefore, NotAfter: s.NotAfter,
	})
	return is
}

// has reports whether one of the certificates has an ID.
func (t *Target) has(all []*x509.Certificate, id string) bool {
	return slices.ContainsFunc(all, func(c *x509.Certificate) bool { return t.idOf(c) == id })
}

// idOf is pki.ID with a cache, because thousands of Secrets share a few certificates.
func (t *Target) idOf(c *x509.Certificate) string {
	id, known := t.ids[c]
	if !known {
		id = pki.ID(c)
		t.ids[c] = id
	}
	return id
}

// lags returns what a Certificate's Secret lacks for the current phase of a root rotation, or "".
func (t *Target) lags(c *certmanager.Certificate) string {
	if c.Content == certmanager.Unknown && (c.NotAfter.IsZero() || t.now.Before(c.NotAfter)) {
		return "has a Secret with unknown contents"
	}
	for _, s := range []*certmanager.Secret{c.Secret, c.Next} {
		if why := t.Lacks(s, false); why != "" {
			return why
		}
	}
	return ""
}

// Lacks returns what one content of a Secret, which may be nil, lacks for the current phase, or "". An expired
// certificate has lost its peers already. With onlyRoots, the certificate does not count.
func (t *Target) Lacks(s *certmanager.Secret, onlyRoots bool) string {
	r := t.state.Rotation
	switch {
	case s == nil || (t.now.After(s.NotAfter) && !onlyRoots):
	case r.Phase == document.PhaseRetire:
		if t.has(s.Roots, r.FromRoot) {
			return "still trusts the old root"
		}
	case !slices.Contains(t.roots, t.rootOf(s)): // an earlier rotation has cut it off
	case !t.has(s.Roots, r.ToRoot):
		return "lacks the new root"
	case r.Phase == document.PhaseReissue && t.rootOf(s) != r.ToRoot && !onlyRoots:
		return "has a certificate under the old root"
	}
	return ""
}

// missedPhase reports whether a Secret lacks what an earlier phase required, so that the rotation has broken it.
func (t *Target) missedPhase(c *certmanager.Certificate) bool {
	r := t.state.Rotation
	s := c.Secret
	return s != nil && r.HasSigned() &&
		(!t.has(s.Roots, r.ToRoot) || (r.Phase == document.PhaseRetire && t.rootOf(s) != r.ToRoot))
}
