package federation

import (
	"fmt"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Check fails if a federated trust domain is one of the CA's own, or an alias has a stored bundle.
func (p *Settings) Check(doc *document.Document, aliases []trust.Domain) error {
	d := &Controller{config: Config{Aliases: aliases}}
	for i, td := range p.Domains() {
		if err := d.refuseOurs(doc, td); err != nil {
			return fmt.Errorf("federation[%d].trustDomain: %w", i, err)
		}
	}
	for i, a := range aliases {
		if stored := doc.Federated[a.String()]; stored.Inherited() {
			return fmt.Errorf("trustDomainAliases[%d]: the parent federates with %s, and a federated trust domain "+
				"cannot also be an alias; remove the alias, or end that federation at the parent first", i, a)
		} else if stored != nil {
			return fmt.Errorf(
				"trustDomainAliases[%d]: %s has a fetched or imported bundle, and a federated trust domain cannot "+
					"also be an alias; remove the alias and start the server. To use the alias, then run `chancery "+
					"trust forget %[2]s` and add it again", i, a)
		}
	}
	return nil
}
