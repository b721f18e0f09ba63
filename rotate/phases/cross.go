package phases

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file handles a root rotation that keeps a key. A new root may certify the issuer key that already signs. Leaves
// from before and after the switch then look the same, and only the chains that were sent with them differ. No consumer
// can report that, so the old root stays until every leaf that was signed before the switch has expired. The same wait
// applies if the new root has the old root's key: the old leaves then still verify, so their CRL must stay.

// keepsKey reports whether the successor has the key of the old issuer or of the old root.
func keepsKey(s *document.DomainState) bool {
	return s.Succession().KeepsIssuerKey() || s.Succession().KeepsRootKey()
}

// checkUncertified returns an error if a compromise would lead to a root that has certified a stolen key.
func (q Request) checkUncertified(s *document.DomainState, root, issuer *document.Authority) error {
	switch {
	case q.Root == nil:
		return nil
	case s.Taints().CheckUntainted(q.Root) != nil: // checkNewRoot refuses a tainted root
		return nil
	case pki.ID(q.Root) == root.ID && !q.takesOver(s.Rotation): // checkNewRoot refuses the active root too
		return nil
	}
	if q.takesOver(s.Rotation) {
		root = s.Authorities.Get(document.KindRoot, s.Rotation.FromRoot)
		issuer = s.Succession().Predecessor()
	}
	switch {
	case q.Reason != document.ReasonCompromised:
		return s.Taints().CheckUncertified(q.Root)
	case q.Kind == document.KindRoot:
		return s.Taints().CheckUncertified(q.Root, issuer, root)
	}
	return s.Taints().CheckUncertified(q.Root, issuer)
}
