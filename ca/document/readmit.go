package document

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Verifiers reject a stolen issuer only if its root is gone, so its theft also bars that root. An external root is
// safe again once the issuer has expired, and an admin may then readmit it. The issuer's key stays tainted.

// Theft is what a rotation for a compromised key has given up under an external root.
type Theft struct {
	Root  bool      `json:"root,omitempty"` // the root's own key may be stolen
	Until time.Time `json:"until"`          // when the last issuer under the root expires
	// RootKey and IssuerKey are hashes of the two public keys. Another CA may derive their IDs in any way, so only
	// these recognize the keys in a new certificate.
	RootKey   string `json:"rootKey"`
	IssuerKey string `json:"issuerKey,omitempty"`
}

// RecordTheft records in r that the key of its old root, or of an issuer under that root, is stolen. A repeated
// declaration adds to the record. Nothing is recorded for a root whose key this CA has, or in a CA that follows a
// parent.
func (d *Document) RecordTheft(td trust.Domain, r *Rotation, stolen AuthorityKind) {
	s := d.Of(td)
	root := s.Authorities.Get(KindRoot, r.FromRoot)
	if root == nil || root.HasKey() || s.Parent != nil {
		return
	}
	r.recordTheft(s.Authorities, s.Downstream, root, stolen == KindRoot)
}

// recordTheft extends r.Theft with the hashes of the given root's and the old issuer's keys, and with the latest expiry
// of the issuers under that root.
func (r *Rotation) recordTheft(all Authorities, downstream DownstreamServers, root *Authority, rootStolen bool) {
	t := *cmp.Or(r.Theft, new(Theft))
	t.Root = t.Root || rootStolen
	for a := range all.OfKind(KindIssuer) {
		if cert, err := a.X509(); err == nil && a.RootID() == root.ID {
			t.Root = t.Root || root.hasKeyOf(cert) // a root that issues directly has the issuer's key
			t.Until = clock.Later(t.Until, cert.NotAfter.UTC())
		}
	}
	for i := range downstream { // an issuer that a cluster had before it joined may outlast this CA's
		t.Until = clock.Later(t.Until, downstream[i].Until)
	}
	t.RootKey = root.keyHash()
	t.IssuerKey = cmp.Or(t.IssuerKey, all.Get(KindIssuer, r.FromIssuer).keyHash())
	r.Theft = &t
}

// keyHash returns the hash of an authority's public key, or "" if a is nil.
func (a *Authority) keyHash() string {
	if a == nil {
		return ""
	}
	cert, err := a.X509()
	if err != nil {
		return ""
	}
	return Hash(cert.RawSubjectPublicKeyInfo)
}

// gaveUp reports whether a certificate has a key that the rotation's Theft bars: the issuer's, or the root's unless
// that was readmitted.
func (p *PastRotation) gaveUp(c *x509.Certificate) bool {
	t := p.Theft
	key := Hash(c.RawSubjectPublicKeyInfo)
	if t == nil {
		return false
	}
	rootReadmitted := slices.Contains(p.Readmitted, p.FromRoot)
	return t.IssuerKey == key || (t.RootKey == key && !rootReadmitted)
}

// Readmit lets a rotation lead to a root that was given up because of a stolen issuer. stolen is that issuer's
// certificate. It is needed only if the rotation has no Theft, and may otherwise be nil.
func (t Taints) Readmit(root string, stolen *x509.Certificate, now time.Time) error {
	key := string(KindRoot) + root
	switch {
	case t.Ever()[key] == nil:
		return fmt.Errorf("root %.80q is not barred; `chancery rotate status` shows the roots of past rotations", root)
	case t.authorities.Get(KindRoot, root) != nil || (t.rotation != nil && t.rotation.FromRoot == root):
		return fmt.Errorf("root %s is still being replaced; try again when that rotation has finished", root)
	}
	var barring []*PastRotation // the rotations that taint the root
	declared := false           // whether one of them has the theft itself on record
	for i := range t.past {
		p := &t.past[i]
		if !slices.Contains(p.tainted(), key) {
			continue
		}
		barring = append(barring, p)
		if p.FromRoot == root && (p.Reason == ReasonCompromised || len(p.Exposed) > 0) {
			if err := p.checkTheftOver(stolen, now); err != nil {
				return err
			}
			declared = true
		}
	}
	if !declared {
		return fmt.Errorf("root %s was given up when a compromise interrupted its rotation, and the expiry of its "+
			"issuers was not recorded; it cannot be readmitted", root)
	}
	for _, p := range barring {
		p.Readmitted = append(p.Readmitted, root)
	}
	return nil
}

// Discard forgets that a root was tainted. It is for a taint that the thief of a parent's bundle key has declared.
func (t Taints) Discard(root string) {
	if a := t.authorities.Get(KindRoot, root); a != nil {
		a.Tainted = nil
	}
	for i := range t.past {
		if p := &t.past[i]; slices.Contains(p.tainted(), string(KindRoot)+root) {
			p.Readmitted = append(p.Readmitted, root)
		}
	}
}

// checkTheftOver returns an error while the thief may be able to sign under the rotation's old root.
func (p *PastRotation) checkTheftOver(stolen *x509.Certificate, now time.Time) error {
	t := p.Theft
	if t == nil {
		if stolen == nil || pki.ID(stolen) != p.FromIssuer {
			return fmt.Errorf("rotation %s has no record of when the stolen issuer expires; pass the certificate of "+
				"issuer %s with --issuer FILE", p.ID, p.FromIssuer)
		}
		t = &Theft{Root: p.FromIssuer == p.FromRoot, Until: stolen.NotAfter}
	}
	switch {
	case t.Root:
		return fmt.Errorf("rotation %s gave up the key of root %s itself, so that root cannot be readmitted",
			p.ID, p.FromRoot)
	case !now.After(t.Until):
		return fmt.Errorf("an issuer that rotation %s gave up is valid until %s; try again after that",
			p.ID, text.Time(t.Until))
	}
	return nil
}

// readmitHint returns text to append to the error about a tainted certificate, if that is a root which can be
// readmitted. Otherwise it returns "".
func (t Taints) readmitHint(c *x509.Certificate) string {
	for _, p := range t.past {
		if p.Theft != nil && !p.Theft.Root && p.FromRoot == pki.ID(c) {
			return fmt.Sprintf(", or run `chancery rotate readmit %s --because TEXT --confirm` after %s",
				p.FromRoot, text.Time(p.Theft.Until))
		}
	}
	return ""
}
