package document

import (
	"bytes"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Cross-signing has two effects on the document.
//
// An issuer's chain may continue beyond its root with cross-certificates. Authority.Root says where the path ends, and
// only a rotation changes that. The cross-certificates that this CA signs itself are stored once for each root; see
// CrossSigned.
//
// One key may have an entry under each root of a rotation. The entries have the same ID, and differ in their root. They
// share their leaves, serial numbers, CRL and taint.

// split returns the authority's path up to its root, and the cross-certificates after that.
func (a *Authority) split() (path, cross []*x509.Certificate, _ error) {
	chain, err := a.Certificates()
	for i := 1; i < len(chain) && err == nil; i++ {
		if pki.ID(chain[i]) == a.Root && !isRenamed(chain[i]) {
			return chain[:i:i], chain[i:], nil
		}
	}
	return chain, nil, err
}

// isRenamed reports whether a CA certified its own key under another name. Such a certificate has the ID of that CA, but
// is an intermediate below it.
func isRenamed(c *x509.Certificate) bool {
	return !bytes.Equal(c.RawSubject, c.RawIssuer) &&
		c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// Path is like Certificates, without the cross-certificates of the root.
func (a *Authority) Path() ([]*x509.Certificate, error) {
	path, _, err := a.split()
	return path, err
}

// CrossCertificates returns the cross-certificates that are sent after an issuer's path. There are none if any of them
// involves a tainted key, or leads to a root of another trust domain. The list stops before the first certificate that
// is not valid or is about to expire.
func (s *DomainState) CrossCertificates(issuer *Authority, now time.Time) []*x509.Certificate {
	_, cross, _ := issuer.split()
	if len(cross) == 0 { // the CA may have signed one itself
		if c := s.Servable(issuer.RootID(), now); c != nil && !c.Stopped {
			cross, _ = parsed.certificates(c.Certificate)
		}
		return cross
	}
	if s.CheckUntainted(cross...) != nil {
		return nil
	}
	ever := s.EverTainted()
	for _, c := range cross {
		// The key identifier may be absent, so a root whose signature verifies takes precedence.
		signer := hex.EncodeToString(c.AuthorityKeyId)
		for _, root := range s.roots() {
			if pki.Issued(root, c) {
				signer = pki.ID(root)
			}
		}
		root := s.Get(KindRoot, signer)
		otherDomain := root != nil && root.Domain != issuer.Domain
		tainted := ever[string(KindRoot)+signer] != nil || ever[string(KindIssuer)+signer] != nil
		mayBeTainted := signer == "" && len(ever) > 0 // an unknown signer could be any of the tainted authorities
		if otherDomain || tainted || mayBeTainted {
			return nil
		}
	}
	if i := slices.IndexFunc(cross, func(c *x509.Certificate) bool { return !pki.Servable(c, now) }); i >= 0 {
		return cross[:i]
	}
	return cross
}

// find returns the entry of an authority under a root, or under any if root is empty. Of several, it returns the active
// one, or else the newest.
func (s *DomainState) find(kind AuthorityKind, id, root string) (found *Authority) {
	for i := range s.Authorities {
		a := &s.Authorities[i]
		matches := a.Kind == kind && a.ID == id && id != ""
		if !matches || (root != "" && a.RootID() != root) {
			continue
		}
		if a.State == StateActive {
			return a
		}
		found = a
	}
	return found
}

// OfKind iterates over the roots or the issuers, in their stored order.
func (s *DomainState) OfKind(kind AuthorityKind) iter.Seq[*Authority] {
	return func(yield func(*Authority) bool) {
		for i := range s.Authorities {
			if a := &s.Authorities[i]; a.Kind == kind && !yield(a) {
				return
			}
		}
	}
}

// findIssuer returns the first issuer that is in the given state and satisfies match, or nil.
func (s *DomainState) findIssuer(state AuthorityState, match func(*Authority) bool) *Authority {
	return collect.FindPointer(s.Authorities, func(a *Authority) bool {
		return a.Kind == KindIssuer && a.State == state && match(a)
	})
}

// activeUnder returns the active issuer if it is under a root, and otherwise nil.
func (s *DomainState) activeUnder(root string) *Authority {
	return s.findIssuer(StateActive, func(a *Authority) bool { return a.RootID() == root })
}

// issuerPreferring returns an issuer's entry under the given root if it has one, and otherwise the entry that Get
// returns.
func (s *DomainState) issuerPreferring(id, root string) *Authority {
	if a := s.find(KindIssuer, id, root); a != nil {
		return a
	}
	return s.Get(KindIssuer, id)
}

// Predecessor returns the issuer that the rotation in progress replaces, or nil. If a compromised issuer was renewed
// under the old root, Predecessor returns its replacement for as long as that is active.
func (s *DomainState) Predecessor() *Authority {
	r := s.Rotation
	if r == nil {
		return nil
	}
	if r.Reason == ReasonCompromised {
		if a := s.activeUnder(r.FromRoot); a != nil {
			return a
		}
	}
	return s.issuerPreferring(r.FromIssuer, r.FromRoot)
}

// Successor returns the issuer that the rotation in progress leads to, or nil.
func (s *DomainState) Successor() *Authority {
	r := s.Rotation
	if r == nil {
		return nil
	}
	if x := s.issuerPreferring(r.ToIssuer, r.ToRoot); x != nil || !r.HasSigned() {
		return x
	}
	// Once the new root signs, any active issuer under it will do, even if the one that the rotation names is gone.
	return s.activeUnder(r.ToRoot)
}

// continues reports whether an issuer's key also has an entry under the new root of the rotation in progress.
func (s *DomainState) continues(id string) bool {
	r := s.Rotation
	return r != nil && r.ToRoot != "" && s.find(KindIssuer, id, r.ToRoot) != nil
}

// KeepsIssuerKey reports whether an issuer's key moves from a root that the rotation in progress removes to the new
// root, and its old certificate does not verify under the new root. Its earlier leaves were sent with that old
// certificate. Consumers report a leaf by its issuer's key, so no evidence shows when they have the new chain.
func (s *DomainState) KeepsIssuerKey() bool {
	leaving := s.LeavingRoots()
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool {
		if a.Kind != KindIssuer || !slices.Contains(leaving, a.RootID()) || !s.continues(a.ID) {
			return false
		}
		cert, err := a.X509()
		return err != nil || !s.leadsTo([]*x509.Certificate{cert}, s.Rotation.ToRoot)
	})
}

// KeepsRootKey reports whether the new root of the rotation in progress has the same key as the old root. Verifiers
// that ignore key identifiers then accept the old leaves under the new root.
func (s *DomainState) KeepsRootKey() bool {
	r := s.Rotation
	if r == nil {
		return false
	}
	from := s.Get(KindRoot, r.FromRoot)
	to := s.Get(KindRoot, r.ToRoot)
	if from == nil || to == nil {
		return false
	}
	cert, err := to.X509()
	return err == nil && from.hasKeyOf(cert)
}

// leadsTo reports whether the signatures of a chain lead to a root of the document.
func (s *DomainState) leadsTo(chain []*x509.Certificate, root string) bool {
	roots := slices.DeleteFunc(s.roots(), func(r *x509.Certificate) bool { return pki.ID(r) != root })
	return pki.Leads(chain, roots...)
}

// placeUnder assigns the last added issuer to a root if its chain leads there. It matters for a chain that leads to
// several roots, of which Document.add may have chosen another.
func (s *DomainState) placeUnder(root string) {
	a := &s.Authorities[len(s.Authorities)-1]
	if chain, err := a.Certificates(); err == nil && a.Root != root && s.leadsTo(chain, root) {
		a.Root = root
		a.Domain = s.Get(KindRoot, root).Domain
	}
}

// CheckUncertified returns an error if the document shows that a root has certified the key of one of the given
// authorities, or of a tainted one. The thief of that key could sign under the root.
func (s *DomainState) CheckUncertified(root *x509.Certificate, stolen ...*Authority) error {
	var known []*x509.Certificate
	for i := range s.Authorities {
		chain, _ := s.Authorities[i].Certificates()
		known = append(known, slices.DeleteFunc(chain, func(c *x509.Certificate) bool { return c == nil })...)
	}
	for _, c := range s.AllCrossSigned() {
		cross, _ := parsed.certificates(c.Certificate)
		known = append(known, cross...)
	}
	for _, c := range known {
		hasKey := func(a *Authority) bool { return a != nil && a.hasKeyOf(c) }
		if (slices.ContainsFunc(stolen, hasKey) || s.CheckUntainted(c) != nil) &&
			len(pki.Paths(append([]*x509.Certificate{c}, known...), []*x509.Certificate{root})) > 0 {
			return fmt.Errorf("the new root %q has certified the compromised key of %q, so the thief could sign under "+
				"it; use a root that has not", root.Subject, c.Subject)
		}
	}
	return nil
}

// hasKeyOf reports whether a certificate is for the authority's key.
func (a *Authority) hasKeyOf(c *x509.Certificate) bool {
	own, err := a.X509()
	return err == nil && trust.SameKey(own.PublicKey, c.PublicKey)
}
