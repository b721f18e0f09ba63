package document

import (
	"crypto/x509"
	"encoding/hex"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/trust"
)

// This file updates CAs whose certificates are made outside Chancery.

func (s *DomainState) roots() (roots []*x509.Certificate) {
	for i := range s.Authorities {
		if a := &s.Authorities[i]; a.Kind == KindRoot {
			if c, err := a.X509(); err == nil {
				roots = append(roots, c)
			}
		}
	}
	return roots
}

// rootAbove returns the ID of the root that signed the last certificate of an ordered chain.
func (s *DomainState) rootAbove(chain []*x509.Certificate) string {
	for _, r := range s.roots() {
		if pki.SameCA(r, chain[0]) {
			return pki.ID(r)
		}
	}
	return hex.EncodeToString(pki.ParentID(chain[len(chain)-1], s.roots()))
}

// ExternalCertificates returns the certificates and chains of the authorities whose keys are kept elsewhere.
func (s *DomainState) ExternalCertificates() (all []*x509.Certificate) {
	for i := range s.Authorities {
		if chain, err := s.Authorities[i].Certificates(); err == nil && !s.Authorities[i].HasKey() {
			all = append(all, chain...)
		}
	}
	return all
}

// RenewRoots replaces each external root for which certs has a renewal with the same subject and key, and reports
// whether anything changed. It needs no rotation, because both certificates verify the same chains.
func (s *DomainState) RenewRoots(certs []*x509.Certificate, now time.Time) (changed bool) {
	for i := range s.Authorities {
		a := &s.Authorities[i]
		cert, err := a.X509()
		if err != nil || a.HasKey() {
			continue
		}
		for _, next := range certs {
			if pki.Renews(next, cert, now) { // also for the issuer entry of a root that issues directly
				cert, a.Certificate, changed = next, string(trust.EncodeCertificates(next)), true
			}
		}
		if a.Kind == KindRoot && a.ID != pki.ID(cert) { // older versions stored no ID for a root without a key identifier
			s.renameRoot(a, pki.ID(cert))
			changed = true
		}
	}
	if changed {
		s.Generation++
	}
	return changed
}

func (s *DomainState) renameRoot(root *Authority, id string) {
	var references []*string
	if r := s.Rotation; r != nil {
		references = append(references, &r.FromRoot, &r.ToRoot)
	}
	for i := range s.Authorities {
		references = append(references, &s.Authorities[i].Root)
	}
	for _, ref := range references {
		if *ref == root.ID && *ref != "" {
			*ref = id
		}
	}
	root.ID = id
}

// UpdateChains stores the path of each plugged-in issuer if certs give a better one, and reports whether anything
// changed. That follows a renewed middle CA, and completes documents of older versions, which stored no path.
func (s *DomainState) UpdateChains(certs []*x509.Certificate, now time.Time) (changed bool) {
	roots := s.roots()
	for i := range s.Authorities {
		a := &s.Authorities[i]
		stored, err := a.Certificates()
		if err != nil || a.Kind != KindIssuer || a.HasKey() {
			continue
		}
		path, err := pki.Verify(slices.Concat(stored, certs), roots, pki.Names{}, now)
		if err != nil {
			continue
		}
		chain, root := string(trust.EncodeCertificates(path[1:max(1, len(path)-1)]...)), pki.ID(path[len(path)-1])
		if root != a.Root && s.Get(KindRoot, a.Root) != nil {
			continue
		} // only a rotation moves to another root
		changed = changed || a.Chain != chain || a.Root != root
		a.Chain, a.Root = chain, root
	}
	return changed
}

// RootUsedSince reports whether an issuer under the root may have signed a certificate after t.
func (s *DomainState) RootUsedSince(root string, t time.Time) bool {
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool {
		under := a.RootID() == root || s.Get(KindRoot, a.RootID()) == nil
		return a.Kind == KindIssuer && under && (a.State != StateRetiring || s.LastSigned(&a).After(t))
	})
}
