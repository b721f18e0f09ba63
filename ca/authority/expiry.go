package authority

import (
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// outsideValidity reports whether an authority has expired or is not yet valid. Both are handled alike.
func outsideValidity(x *document.Authority, now time.Time) bool {
	return x.Expired(now) || x.Postdated(now)
}

// issuerInvalid reports whether the document's active issuer is missing, expired or not yet valid.
func issuerInvalid(doc *document.Document, td trust.Domain, now time.Time) bool {
	x, err := doc.Active(td, document.KindIssuer)
	return err != nil || outsideValidity(x, now)
}

// checkValidity returns an error if an issuer's chain has expired or is not yet valid.
func checkValidity(i *ca.Issuer, now time.Time) error {
	from := i.Certificate().NotBefore
	for _, c := range i.Chain() {
		from = clock.Later(from, c.NotBefore)
	}
	return pki.CheckPeriod("the issuer's chain", from, i.NotAfter(), now)
}

// IssuerHalfExpired reports whether the active issuer is past half of its lifetime.
func IssuerHalfExpired(doc *document.Document, td trust.Domain, now time.Time) bool {
	x, err := doc.Active(td, document.KindIssuer)
	if err != nil {
		return false
	}
	begin, lifetime, err := x.Lifetime()
	return err == nil && now.Sub(begin) > lifetime/2
}
