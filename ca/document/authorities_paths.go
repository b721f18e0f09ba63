package document

import (
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file relates the authorities by their certificates: which chain leads to which root.

// roots returns the certificates of all roots, without those that do not parse.
func (all Authorities) roots() (roots []*x509.Certificate) {
	for a := range all.OfKind(KindRoot) {
		if c, err := a.X509(); err == nil {
			roots = append(roots, c)
		}
	}
	return roots
}

// rootAbove returns the ID of the root above an ordered chain. If the chain leads to several roots, it prefers the
// active issuer's, so that only a rotation changes the root. Otherwise it takes the nearest.
func (all Authorities) rootAbove(chain []*x509.Certificate) string {
	sharesRoot := func(a *Authority) bool { return len(chain) > 1 && all.leadsTo(chain, a.RootID()) }
	if a := all.findIssuer(StateActive, sharesRoot); a != nil {
		return a.RootID()
	}
	return hex.EncodeToString(pki.NearestRoot(chain, all.roots()))
}

// leadsTo reports whether the signatures of a chain lead to a root of the document.
func (all Authorities) leadsTo(chain []*x509.Certificate, root string) bool {
	roots := slices.DeleteFunc(all.roots(), func(r *x509.Certificate) bool { return pki.ID(r) != root })
	return pki.Leads(chain, roots...)
}

// placeUnder assigns the last added issuer to a root if its chain leads there. It matters for a chain that leads to
// several roots, of which Document.add may have chosen another.
func (all Authorities) placeUnder(root string) {
	a := &all[len(all)-1]
	if chain, err := a.Certificates(); err == nil && a.Root != root && all.leadsTo(chain, root) {
		a.Root = root
		a.Domain = all.Get(KindRoot, root).Domain
	}
}

// PathToRoot returns the certificates from an authority to its root, including both.
func (all Authorities) PathToRoot(x *Authority) ([]*x509.Certificate, error) {
	path, err := x.Path()
	if err != nil {
		return nil, err
	}
	a := all.Get(KindRoot, x.RootID())
	if a == nil {
		return nil, fmt.Errorf("the root of issuer %s is not in the authority document", x.ID)
	}
	root, err := a.X509()
	if err != nil || pki.SameCA(path[len(path)-1], root) {
		return path, err
	}
	return append(slices.Clip(path), root), nil
}

// UpdateChains rebuilds the stored path of each plugged-in issuer with the help of certs, and reports whether anything
// changed. That picks up a renewed intermediate, and completes an issuer that was stored without its path. The issuer
// that is first in certs also gets its cross-certificates from there.
func (all Authorities) UpdateChains(certs []*x509.Certificate, now time.Time) (changed bool) {
	for a := range all.OfKind(KindIssuer) {
		stored, cross, err := a.split()
		if err != nil || a.HasKey() {
			continue
		}
		roots := all.roots()
		if all.Get(KindRoot, a.Root) != nil { // only a rotation moves to another root
			roots = slices.DeleteFunc(roots, func(r *x509.Certificate) bool { return pki.ID(r) != a.Root })
		}
		path, err := pki.Verify(slices.Concat(stored, certs), roots, pki.Names{}, now)
		if err != nil {
			continue
		}
		if len(certs) > 0 && certs[0].Equal(stored[0]) {
			cross = pki.CrossCertificates(path, slices.Concat(certs, all.roots()), now)
		}
		// Authority.Chain has neither the issuer's own certificate nor the root.
		chain := string(trust.EncodeCertificates(slices.Concat(path[1:max(1, len(path)-1)], cross)...))
		root := pki.ID(path[len(path)-1])
		changed = changed || a.Chain != chain || a.Root != root
		a.Chain = chain
		a.Root = root
	}
	return changed
}
