package authority

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// withPathInUse chooses among the paths of plugged-in files whose issuer leads to several roots, and returns the set
// with the chosen path. It prefers the path to the new root of a rotation, and otherwise takes the path to the active
// root. A path to the new root that passes through the old root's key still depends on the old root, so it is chosen
// only once the files have no path to the old root.
func withPathInUse(set *plugged.Set, doc *document.Document, td trust.Domain) *plugged.Set {
	if set == nil {
		return nil
	}
	if r := doc.Rotating(td); r != nil {
		next := set.Under(r.ToRoot)
		old := set.Under(r.FromRoot)
		if next != nil && (old == nil || !pki.Crosses(next.Chain, rootWithID(set.Roots, r.FromRoot))) {
			return next
		}
	}
	if root, err := doc.Active(td, document.KindRoot); err == nil {
		if active := set.Under(root.ID); active != nil {
			return active
		}
	}
	return set
}

// recertified returns the active issuer if a chain certifies its key under the new root of a rotation, and otherwise
// nil.
func recertified(
	doc *document.Document, td trust.Domain, root ExternalRoot, chain []*x509.Certificate,
) *document.Authority {
	active, err := doc.Active(td, document.KindIssuer)
	if err != nil || !root.Successor || len(chain) == 0 {
		return nil
	}
	cert, err := active.X509()
	if err != nil || !trust.SameKey(cert.PublicKey, chain[0].PublicKey) || !pki.Leads(chain, root.Certificate) {
		return nil
	}
	return active
}

// rootWithID returns a slice that has only the root with an ID, or nil.
func rootWithID(roots []*x509.Certificate, id string) []*x509.Certificate {
	for i, r := range roots {
		if pki.ID(r) == id {
			return roots[i : i+1]
		}
	}
	return nil
}
