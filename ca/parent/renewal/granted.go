package renewal

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// chosenByParent reports whether this CA follows a parent, and the chain's issuer expires before every certificate
// above it. The parent has then chosen that lifetime, and not cut it at the expiry of its own chain. The parent's admin
// may have shortened the lifetime, so the issuer need not outlive the active one.
func (r *Renewer) chosenByParent(b *trust.Bundle, chain []*x509.Certificate, now time.Time) bool {
	path, err := b.PathTo(chain, now)
	if err != nil || r.state().Parent == nil {
		return false
	}
	limits := func(above *x509.Certificate) bool { return !above.NotAfter.After(path[0].NotAfter) }
	return !slices.ContainsFunc(path[1:], limits)
}
