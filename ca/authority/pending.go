package authority

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/text"
)

// pendingError means that an issuer is prepared, but its CRL is not distributed yet.
type pendingError struct {
	id  string
	why error
}

// Error says when the issuer will start to sign, and what it waits for.
func (e *pendingError) Error() string {
	if _, rejected := e.why.(rejectedError); rejected {
		return fmt.Sprintf("issuer %s is prepared, but does not sign until the active issuer is about to expire, "+
			"because %v. Upgrade or stop those consumers, or supply another issuer", e.id, e.why)
	}
	if _, unfit := e.why.(rejectedByClusters); unfit {
		return fmt.Sprintf("issuer %s is prepared, but does not sign until the active issuer is about to expire, "+
			"because it could not sign the issuers of the downstream clusters: %v", e.id, e.why)
	}
	return fmt.Sprintf(
		"issuer %s is prepared; it starts signing once every server and its agents have its CRL, or when the "+
			"active issuer is about to expire: %v", e.id, e.why)
}

// Unwrap returns the reason for waiting.
func (e *pendingError) Unwrap() error { return e.why }

// rejectedError is the reason of a pendingError whose issuer some consumers would reject.
type rejectedError struct{ error }

// rejectedByClusters is the reason of a pendingError whose issuer could not sign the issuers of the downstream
// clusters.
type rejectedByClusters struct{ error }

// PollingError means that a prepared issuer waits only for the programs that poll their files to load its CRL.
type PollingError struct{ Until time.Time }

// Error implements error.
func (e PollingError) Error() string {
	return wait.FileReaders + " have until " + text.Time(e.Until) + " to load it"
}
