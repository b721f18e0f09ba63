package advice

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// ExpiredRoots returns an error that names the remedy if a CA has roots and all of them have expired.
func ExpiredRoots(roots []*x509.Certificate, now time.Time) error {
	last := pki.LastToExpire(roots)
	if last == nil || !now.After(last.NotAfter) {
		return nil
	}
	return fmt.Errorf("the CA's root expired at %s; check the clock, and replace the root "+
		"(docs/operate/recovery.md#the-root-has-expired)", text.Time(last.NotAfter))
}
