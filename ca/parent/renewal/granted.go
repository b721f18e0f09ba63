package renewal

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// chosenByParent reports whether a followed parent has chosen the lifetime of a chain's issuer, rather than cut it at
// the end of its own chain. Its admin may have shortened that lifetime, so the issuer need not outlive the active one.
func (r *Renewer) chosenByParent(b *trust.Bundle, chain []*x509.Certificate, now time.Time) bool {
	path, err := b.PathTo(chain, now)
	if err != nil || r.state().Parent == nil {
		return false
	}
	limits := func(above *x509.Certificate) bool { return !above.NotAfter.After(path[0].NotAfter) }
	return !slices.ContainsFunc(path[1:], limits)
}
