package federation

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// A bundle is reported in the last part of its last root's lifetime. A peer has published the next root well before:
// SPIRE at half of the lifetime or 30 days before the expiry, and cert-manager with a third left. An imported bundle is
// reported sooner, because only an admin replaces it.
const (
	fetchedDivisor, fetchedNotice   = 10, 7 * 24 * time.Hour
	importedDivisor, importedNotice = 4, 30 * 24 * time.Hour
)

// expiryProblems reports a bundle whose roots have all expired, or soon will. fetched is set if it is kept up to date.
func expiryProblems(subject string, roots []*x509.Certificate, fetched bool, now time.Time) []health.Finding {
	last := pki.LastToExpire(roots)
	if last == nil {
		return nil
	}
	lifetime := pki.Lifetime(last)
	notice := min(lifetime/importedDivisor, importedNotice)
	cause := "its bundle was imported, and nothing refreshes it"
	if fetched {
		notice = min(lifetime/fetchedDivisor, fetchedNotice)
		cause = "no later root has been fetched"
	}
	left := last.NotAfter.Sub(now)
	if left >= notice {
		return nil
	}
	what := fmt.Sprintf("has a last root that expires in %s, at %s", health.Span(left), text.Time(last.NotAfter))
	if left <= 0 {
		what = fmt.Sprintf("has had no valid root since %s, so none of its certificates is accepted",
			text.Time(last.NotAfter))
	}
	severity := health.CriticalIf(left <= 0)
	return []health.Finding{health.Found("federation.expiring", severity, subject, "%s; %s", what, cause)}
}
