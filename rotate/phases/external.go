package phases

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file handles rotations to an external root, whose key the server does not have. Such a rotation starts with only
// that root's certificate. The issuer under it arrives later, from plugged-in files, a parent CA or an import, and the
// gate successor holds distribute until then. The other gates are the same.

// checkNewRoot returns an error if the request's root cannot follow the active one.
func (q Request) checkNewRoot(s *document.DomainState, active *document.Authority, now time.Time) error {
	root := q.Root
	mayKeepKey := q.Reason != document.ReasonCompromised && q.Migrate == nil
	anchor, err := active.X509()
	if err != nil {
		return err
	}
	if err := pki.CheckCA(root, now); err != nil {
		return fmt.Errorf("the new root %q: %w", root.Subject, err)
	}
	if !pki.SelfSigned(root) && pki.SelfSigned(anchor) { // otherwise verifiers already accept an intermediate
		return fmt.Errorf("the new root %q is not self-signed; name the root at the top of its chain", root.Subject)
	}
	if err := s.Taints().CheckUntainted(root); err != nil {
		return fmt.Errorf("the new root: %w", err)
	}
	for a := range s.Authorities.OfKind(document.KindRoot) {
		have, err := a.X509()
		if err != nil {
			continue
		}
		collides := a.ID == pki.ID(root) || trust.SameKey(have.PublicKey, root.PublicKey)
		if !collides {
			continue
		}
		signed := func(x document.Authority) bool { return x.Kind == document.KindIssuer && x.RootID() == a.ID }
		// The new root has the key or the ID of a known root. The empty cases, and a spare root without issuers, are
		// allowed.
		switch r := s.Rotation; {
		case r != nil && r.ToRoot == a.ID && pki.SameCA(have, root): // already the successor; see takesOver
		case mayKeepKey && pki.Twins(have, root): // both are in the bundle until the rotation removes the old one
		case a.ID == active.ID || !pki.SameCA(have, root) || pki.Twins(have, root):
			return fmt.Errorf("the new root %q has the key or key identifier of root %s; every new root, and every "+
				"trust domain, needs its own key", root.Subject, a.ID)
		case slices.ContainsFunc(s.Authorities, signed):
			return fmt.Errorf("root %s is already trusted and has issuers, so it needs no rotation; supply an "+
				"issuer under it", a.ID)
		}
	}
	return nil
}

// takesOver reports whether a request names the new root of the rotation in progress, and may replace that rotation.
// Plugged-in files start a plain rotation before an admin can declare it to be a compromise or a migration.
func (q Request) takesOver(r *document.Rotation) bool {
	if r == nil || q.Root == nil || r.ToRoot != pki.ID(q.Root) {
		return false
	}
	startedByFiles := r.Reason == document.ReasonFiles && !r.HasSigned()
	return q.Reason == document.ReasonCompromised || (startedByFiles && q.Reason != document.ReasonFiles)
}

// addExternalRoot makes a root without a key the successor. A spare root that is already trusted is added again, so
// that it gets the rotation's state and trust domain.
func addExternalRoot(d *document.Document, td trust.Domain, root *x509.Certificate, now time.Time) error {
	s := d.Of(td)
	if u := s.Undo; u != nil && u.Root == pki.ID(root) && s.Rotation.Migration == nil {
		s.Reinstate(now) // as when a cluster follows its parent's undo
		return nil
	}
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a document.Authority) bool {
		return a.Kind == document.KindRoot && a.ID == pki.ID(root)
	})
	return d.AddSuccessors(td, nil, &document.Made{Certificate: root}, nil)
}
