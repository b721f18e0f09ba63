package distribute

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/trust"
)

// FileCRLs describes the CRLs that agents write to crl.pem. It implements planner.FileCRLs.
type FileCRLs struct {
	domain   trust.Domain
	shared   func() Shared
	siblings *siblings.Set
}

// Served returns the CRLs that agents write to crl.pem. ok is false before any have been published.
func (f FileCRLs) Served() (crls [][]byte, ok bool) {
	s := f.shared()
	if !s.Ready() {
		return nil, false
	}
	return slices.Concat(s.selection.CRLs, s.selection.Files.CRLs, s.lists.PartialCRLs, s.selection.RootCRLs), true
}

// Under returns the served CRLs that stay once a root is the only one. With pending, it adds those that wait in files
// for that root to be trusted.
func (f FileCRLs) Under(root *x509.Certificate, pending bool) [][]byte {
	served, _ := f.Served()
	only, err := trust.NewBundle(f.domain, 0, []*x509.Certificate{root})
	if err != nil {
		return served // no rotation accepts such a root
	}
	usable, dropped := f.siblings.Under(only, time.Now())
	leaves := func(der []byte) bool { return containsDER(dropped, der) && !containsDER(usable, der) }
	served = slices.DeleteFunc(served, leaves)
	if pending {
		return append(served, usable...)
	}
	return served
}
