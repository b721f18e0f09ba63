package phases

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// A rotation may lead to an external root, whose key the server does not have. Such a rotation starts with only
// that root's certificate. The issuer under it arrives later, from plugged-in files, a parent CA or an import, and the
// gate successor holds distribute until then. The other gates are the same.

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
