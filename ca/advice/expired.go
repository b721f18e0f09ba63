package advice

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// ExpiredRoots returns an error that names the remedy if a CA has roots and all of them have expired.
func ExpiredRoots(roots []*x509.Certificate, now time.Time) error {
	var last time.Time
	for _, root := range roots {
		last = clock.Later(last, root.NotAfter)
	}
	if len(roots) == 0 || !now.After(last) {
		return nil
	}
	return fmt.Errorf("the CA's root expired at %s; check the clock, and replace the root "+
		"(docs/operate/recovery.md#the-root-has-expired)", text.Time(last))
}
