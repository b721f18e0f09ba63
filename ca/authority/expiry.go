package authority

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// IssuerExpired reports whether no replica can sign with what a document calls active.
func IssuerExpired(doc *document.Document, td trust.Domain, now time.Time) bool {
	x, err := doc.Active(td, document.KindIssuer)
	return err != nil || x.Ended(now)
}

// IssuerHalfExpired reports whether half of the active issuer's life is over.
func IssuerHalfExpired(doc *document.Document, td trust.Domain, now time.Time) bool {
	x, err := doc.Active(td, document.KindIssuer)
	if err != nil {
		return false
	}
	begin, life, err := x.Life()
	return err == nil && now.Sub(begin) > life/2
}
