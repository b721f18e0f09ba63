package authority

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// IssuerExpired reports whether the document's active issuer is missing or has expired.
func IssuerExpired(doc *document.Document, td trust.Domain, now time.Time) bool {
	x, err := doc.Active(td, document.KindIssuer)
	return err != nil || x.Ended(now)
}

// IssuerHalfExpired reports whether the active issuer is past half of its lifetime.
func IssuerHalfExpired(doc *document.Document, td trust.Domain, now time.Time) bool {
	x, err := doc.Active(td, document.KindIssuer)
	if err != nil {
		return false
	}
	begin, life, err := x.Life()
	return err == nil && now.Sub(begin) > life/2
}
