package document

import (
	"crypto/x509"
	"fmt"

	"github.com/chancery-project/chancery/trust"
)

// Bundle returns the trusted roots of the current trust domain. Its migration bundles are those of a migration's other
// domain and of former domains. The bundle of a former domain is empty once its roots are removed. A tainted root stays
// trusted until its leaves have been replaced.
func (d *Document) Bundle(td trust.Domain) (*trust.Bundle, error) {
	key, ok := d.LineageKey(td)
	if !ok {
		return nil, d.errNoDomain(td)
	}
	state := d.Domains[key.String()]
	current := state.CurrentDomain(key)
	roots := map[trust.Domain][]*x509.Certificate{}
	for _, name := range state.Former {
		if x, err := trust.ParseDomain(name); err == nil {
			roots[x] = nil
		}
	}
	for a := range state.Authorities.OfKind(KindRoot) {
		cert, err := a.X509()
		if err != nil {
			return nil, err
		}
		of := a.DomainOf(current)
		roots[of] = append(roots[of], cert)
	}
	if len(roots[current]) == 0 { // an empty bundle would tell every consumer to trust nothing
		return nil, fmt.Errorf("the authority document has no root for trust domain %s", current)
	}
	own, err := trust.NewBundle(current, state.Generation, roots[current])
	if err == nil {
		own, err = withFollowed(own, state.Followed)
	}
	if err != nil {
		return nil, err
	}
	var migrationBundles []*trust.Bundle
	for of, theirs := range roots {
		if of == current {
			continue
		}
		b, err := trust.NewBundle(of, state.Generation, theirs)
		if err != nil {
			return nil, err
		}
		migrationBundles = append(migrationBundles, b)
	}
	if len(migrationBundles) == 0 {
		return own, nil
	}
	return own.WithMigrationBundles(migrationBundles...)
}

// withFollowed adds the followed roots to the lineage's own. f may be nil.
func withFollowed(own *trust.Bundle, f *Followed) (*trust.Bundle, error) {
	roots, err := f.Certificates()
	if err != nil {
		return nil, err
	}
	return own.WithFollowed(roots)
}
