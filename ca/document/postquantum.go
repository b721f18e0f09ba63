package document

import (
	"crypto/mldsa"
	"slices"
)

// SVIDKeyType returns the SVIDKeyType of the root that an authority is, or is under. It accepts nil.
func (s *DomainState) SVIDKeyType(x *Authority) string {
	if s == nil || x == nil {
		return ""
	}
	if root := s.Get(KindRoot, x.RootID()); root != nil {
		return root.SVIDKeyType
	}
	return ""
}

// hasPostQuantum reports whether a server of 0.3.0 would fail to sign as the document says.
func (d *Document) hasPostQuantum() bool {
	return d.anyDomain(func(s *DomainState) bool {
		return slices.ContainsFunc(s.Authorities, func(a Authority) bool {
			return a.SVIDKeyType != "" || a.signsWithMLDSA87()
		})
	})
}

// signsWithMLDSA87 is false for an external root, which servers only verify against.
func (a *Authority) signsWithMLDSA87() bool {
	if len(a.Certificate) < mldsa.MLDSA87PublicKeySize || (a.Kind == KindRoot && !a.HasKey()) {
		return false
	}
	cert, err := a.X509()
	if err != nil {
		return false
	}
	key, ok := cert.PublicKey.(*mldsa.PublicKey)
	return ok && key.Parameters() == mldsa.MLDSA87()
}
