package document

import (
	"crypto/x509"
	"encoding/hex"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// In a planned rotation, the old root certifies the new one. That certificate is public and cannot be taken back, so
// whoever trusts the old root also trusts every key under the new one. Three rules follow:
//
//   - Its record outlives the rotation, both roots and a restore.
//   - A taint of the new root, or of an issuer under it, also taints the old root; see taintSigners.
//   - After a return to the old root, the new root's issuers stay, so that their CRLs do; see keepUnderSigner.
//
// SVIDs carry the cross-certificate, which is then said to be served, only by an admin's choice. Once the old root has
// left the bundle, such a chain does not validate as it is sent, and a verifier that searches for no shorter path
// rejects it.

// CrossSigned is the record of a cross-certificate that one root of this CA has signed for the next.
type CrossSigned struct {
	Signer      string `json:"signer"`      // ID of the old root
	Root        string `json:"root"`        // ID of the new one
	Certificate string `json:"certificate"` // in PEM
	// Until is when new SVIDs stop carrying the certificate, so that they expire before it does.
	Until time.Time `json:"until"`
	// Stopped is set if new SVIDs do not carry the certificate, by an admin's command or from the start.
	Stopped bool      `json:"stopped,omitempty"`
	Changed time.Time `json:"changed,omitzero"` // when an admin last stopped or resumed it
}

// NeverServed reports whether the certificate was stored as stopped, and has stayed so. No program can depend on it.
func (c *CrossSigned) NeverServed() bool { return c.Stopped && c.Changed.IsZero() }

const (
	// maxCrossSigned limits the records. Those of the document's own roots are never dropped.
	maxCrossSigned = 64
	// chainChangeTime is how long agents are asked to replace SVIDs after a stop or a resume.
	chainChangeTime = time.Hour
)

// AddCrossSigned records a cross-certificate. Beyond maxCrossSigned, it drops the oldest records whose new root has
// left the document.
func (s *DomainState) AddCrossSigned(c CrossSigned) {
	present := map[string]bool{}
	for a := range s.Keyed() {
		present[a.ID] = true
	}
	all := append(slices.Clip(s.CrossSigned), c)
	excess := len(s.CrossSigned) + 1 - maxCrossSigned
	s.CrossSigned = nil
	for _, x := range all {
		if excess > 0 && !present[x.Root] {
			excess--
			continue
		}
		s.CrossSigned = append(s.CrossSigned, x)
	}
}

// AllCrossSigned returns the records of this CA and of the parent that it follows.
func (s *DomainState) AllCrossSigned() []CrossSigned {
	if s.Parent == nil {
		return s.CrossSigned
	}
	return slices.Concat(s.CrossSigned, s.Parent.CrossSigned)
}

// crossSignedOf returns a root's record and certificate, or nil. A root is cross-signed only when it is generated, so it
// has at most one.
func (s *DomainState) crossSignedOf(root string) (*CrossSigned, *x509.Certificate) {
	for _, c := range s.AllCrossSigned() {
		if c.Root != root {
			continue
		}
		if certs, err := parsed.certificates(c.Certificate); err == nil && len(certs) == 1 && pki.ID(certs[0]) == root {
			return &c, certs[0]
		}
	}
	return nil, nil
}

// Servable returns the record of the cross-certificate that new SVIDs under a root carry unless it is stopped, or nil.
// Trial certificates carry none, because a probe must show that a listener has the new root itself.
func (s *DomainState) Servable(root string, now time.Time) *CrossSigned {
	if r := s.Rotation; r != nil && r.ToRoot == root && !r.HasSigned() {
		return nil
	}
	return s.usableCross(root, now)
}

// NextCross is Servable for the root that the rotation in progress leads to, also before that root signs.
func (s *DomainState) NextCross(now time.Time) *CrossSigned {
	if s.Rotation == nil || s.Rotation.Kind != KindRoot {
		return nil
	}
	return s.usableCross(s.Rotation.ToRoot, now)
}

// usableCross returns the record of a root's cross-certificate if SVIDs could carry it now, and otherwise nil. They
// cannot outside its period of use, while any authority is tainted, or if its signer ever was.
func (s *DomainState) usableCross(root string, now time.Time) *CrossSigned {
	c, cert := s.crossSignedOf(root)
	if c == nil || s.Get(KindRoot, root) == nil || !now.Before(c.Until) || now.Before(cert.NotBefore) {
		return nil
	}
	compromised := len(s.Tainted()) > 0 || s.EverTainted()[string(KindRoot)+c.Signer] != nil
	if compromised {
		return nil
	}
	return c
}

// RequiredSince returns a time after which every program that loaded the roots got the given root, which an earlier
// rotation has established. That is when the last phase of that rotation began or, if it is forgotten, that of the
// oldest rotation that is remembered. The time is zero if the root's cross-certificate was never served, because no
// program can then have kept working without the root.
func (s *DomainState) RequiredSince(root string) (since time.Time) {
	if c, _ := s.crossSignedOf(root); c == nil || c.NeverServed() {
		return since
	}
	// Past is newest first. Beyond MaxPast it has gaps.
	for _, p := range s.Past[:min(len(s.Past), MaxPast)] {
		since = p.Since
		if p.ToRoot == root && p.FromRoot != root {
			break
		}
	}
	return since
}

// outdatedChains returns the IDs of the chains that SVIDs carried before a recent stop or resume of a
// cross-certificate. Each is a pki.ChainID, in hex.
func (s *DomainState) outdatedChains(now time.Time) (ids []string) {
	for _, a := range s.Authorities {
		c := s.Servable(a.RootID(), now)
		if a.Kind != KindIssuer || c == nil || now.Sub(c.Changed).Abs() > chainChangeTime {
			continue
		}
		path, err := a.Path()
		if err != nil {
			continue
		}
		length := len(path)
		if c.Stopped { // before the stop, the chain also had the cross-certificate
			length++
		}
		ids = append(ids, hex.EncodeToString(pki.ChainID(pki.KeyID(path[0]), length)))
	}
	return ids
}

// taintSigners adds to a set of taints each root that has cross-signed a tainted one, directly or through others. A
// root counts as tainted here if an issuer under it is.
func (s *DomainState) taintSigners(tainted map[string]*time.Time) {
	stolenUnder := func(root string) *time.Time {
		for _, a := range s.Authorities {
			if since := tainted[a.TaintKey()]; since != nil && a.RootID() == root {
				return since
			}
		}
		return tainted[string(KindRoot)+root]
	}
	for before := 0; len(tainted) > before; { // repeat until a pass adds nothing
		before = len(tainted)
		for _, c := range slices.Backward(s.AllCrossSigned()) {
			signer := string(KindRoot) + c.Signer
			if since := stolenUnder(c.Root); since != nil && tainted[signer] == nil {
				tainted[signer] = since
			}
		}
	}
}

// keepUnderSigner runs before a root is removed. If the root that cross-signed it stays, the removed root's leaves
// still verify, with the cross-certificate as an intermediate. Their issuers therefore move under the root that stays,
// and keep their CRLs.
func (s *DomainState) keepUnderSigner(root string) {
	c, cert := s.crossSignedOf(root)
	if c == nil || s.Get(KindRoot, c.Signer) == nil {
		return
	}
	for a := range s.OfKind(KindIssuer) {
		if a.RootID() == root && a.State == StateRetiring {
			a.Root = c.Signer
			a.Chain += string(trust.EncodeCertificates(cert))
		}
	}
	for _, x := range s.Downstream { // a cluster that is absent cannot send its entries again
		for i := range x.CRLs {
			if crl := &x.CRLs[i]; crl.Root == root && crl.Entries > 0 {
				crl.Root = c.Signer
				crl.Chain = append(slices.Clip(crl.Chain), cert.Raw)
			}
		}
	}
}

// keepCrossSigned copies the records that only a replaced state has.
func (s *DomainState) keepCrossSigned(replaced *DomainState) {
	for _, c := range missingFrom(s.CrossSigned, replaced.CrossSigned) {
		s.AddCrossSigned(c)
	}
}

// KeepCrossSigned copies the records that only an earlier state has, because the parent may have lost them in a restore.
func (p *Parent) KeepCrossSigned(earlier *Parent) {
	all := append(missingFrom(p.CrossSigned, earlier.CrossSigned), p.CrossSigned...)
	p.CrossSigned = all[max(0, len(all)-maxCrossSigned):]
}

// missingFrom returns the records in others for whose root have has no record.
func missingFrom(have, others []CrossSigned) []CrossSigned {
	return slices.DeleteFunc(slices.Clone(others), func(c CrossSigned) bool {
		return slices.ContainsFunc(have, func(x CrossSigned) bool { return x.Root == c.Root })
	})
}
