package document

import (
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// A parent signs its clusters' issuers with the root's key. Under an external root it signs them with its own issuer,
// the intermediate, which then needs a path length of 1. So the intermediate is requested, renewed, rotated and tainted
// like any issuer, and its CRL is an issuer's. No cluster's issuer outlives it.

// NoSigner is the ParentRoot.Signer of a root under which the parent cannot sign now.
const NoSigner = "none"

// CheckIntermediate returns an error, with the certificate to ask for, unless an issuer's chain allows the issuers of
// clusters below it.
func (d *Document) CheckIntermediate(td trust.Domain, x *Authority) error {
	path, err := d.Of(td).Authorities.PathToRoot(x)
	if err != nil {
		return err
	}
	return pki.CheckPathLength(path, 1, x.DomainOf(d.CurrentDomain(td)).String())
}

// ClusterSigner returns what signs the issuers of clusters under a root: that root, or the intermediate.
func (d *Document) ClusterSigner(td trust.Domain, root *Authority) (*Authority, error) {
	s := d.Of(td)
	switch x := s.Succession().IssuerUnder(root.ID); {
	case root.HasKey():
		return root, nil
	case s.Parent != nil:
		return nil, errors.New("it follows a parent itself; add the cluster at that parent")
	case x == nil:
		return nil, fmt.Errorf("it has no intermediate under root %s yet", root.ID)
	case x.Tainted != nil:
		return nil, fmt.Errorf("its intermediate %s is compromised", x.ID)
	default:
		if err := d.CheckIntermediate(td, x); err != nil {
			return nil, err
		}
		return x, nil
	}
}
