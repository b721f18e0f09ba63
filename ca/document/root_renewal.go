package document

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file renews the roots whose certificates are made outside Chancery.

// RenewRoots replaces each external root for which certs has a renewal with the same subject and key, and reports
// whether anything changed. It needs no rotation, because it skips the renewals that CheckRenewal rejects. Nothing
// authenticates a certificate that is not self-signed, so only plugged-in files may supply one.
func (s *DomainState) RenewRoots(certs []*x509.Certificate, now time.Time) (changed bool) {
	certs = slices.DeleteFunc(slices.Clone(certs),
		func(c *x509.Certificate) bool { return s.Succession().CheckRenewal(c, now) != nil })
	for i := range s.Authorities {
		a := &s.Authorities[i]
		cert, err := a.X509()
		if err != nil || a.HasKey() {
			continue
		}
		isRoot := a.RootID() == a.ID || pki.SelfSigned(cert) // also the issuer entry of a root that issues directly
		for _, next := range certs {
			if isRoot && s.Authorities.renews(next, cert, now) {
				cert = next
				a.Certificate = string(trust.EncodeCertificates(next))
				changed = true
			}
		}
		// A renewal may have another key identifier, and a stored root that has none may lack an ID.
		if a.Kind == KindRoot && a.ID != pki.ID(cert) {
			s.renameRoot(a, pki.ID(cert))
			changed = true
		}
	}
	if changed {
		s.dropRepeatedRoots()
		s.Generation++
	}
	return changed
}

// renameRoot gives a root another ID, and updates the references to it in the rotation and in the issuers.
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

// renews reports whether next replaces the root old: it has the same subject and key, and a later expiry. A twin, which
// has another key identifier, is no renewal if the document already has both as separate roots.
func (all Authorities) renews(next, old *x509.Certificate, now time.Time) bool {
	bothTrusted := pki.Twins(next, old) && all.Get(KindRoot, pki.ID(next)) != nil && all.Get(KindRoot, pki.ID(old)) != nil
	return !bothTrusted && pki.Renews(next, old, now)
}

// CheckRenewal returns an error if next renews a root, but certificates issued so far would not verify against it. If
// next has another key identifier, a rotation can still lead to it.
func (s Succession) CheckRenewal(next *x509.Certificate, now time.Time) error {
	for _, old := range s.Authorities.roots() {
		if !s.Authorities.renews(next, old, now) {
			continue
		}
		for a := range s.Authorities.OfKind(KindIssuer) {
			chain, err := a.Path()
			// an issuer without valid leaves cannot break
			if err != nil || now.After(s.LastSigned(a).Add(ca.LeafTTLLimit)) {
				continue
			}
			if _, err := pki.Verify(chain, []*x509.Certificate{old}, pki.Names{}, now); err != nil {
				continue // under another root, or already expired
			}
			if _, err := pki.Verify(chain, []*x509.Certificate{next}, pki.Names{}, now); err != nil {
				return err
			}
			// The root issues directly, so the leaves themselves name its old key identifier.
			if pki.SameCA(chain[0], next) && len(next.SubjectKeyId) > 0 && pki.ID(next) != pki.ID(old) {
				return fmt.Errorf("its key identifier is %s, but its certificates name %s", pki.ID(next), pki.ID(old))
			}
		}
	}
	return nil
}

// dropRepeatedRoots keeps one entry of each root. Two become equal if both a root and its renewal were stored.
func (s *DomainState) dropRepeatedRoots() {
	seen := map[string]bool{}
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool {
		if a.Kind != KindRoot {
			return false
		}
		repeated := seen[a.Certificate]
		seen[a.Certificate] = true
		return repeated
	})
}
