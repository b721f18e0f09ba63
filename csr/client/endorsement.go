package client

import (
	"crypto/tls"
	"fmt"

	"github.com/chancery-project/chancery/internal/pki/endorsement"
	"github.com/chancery-project/chancery/trust"
)

// unendorsed is the error for a server that verifies against the roots, but that the bundle key has not endorsed.
type unendorsed struct {
	cause    error
	remedy   string
	byBundle bool // only the pinned bundle requires it, so a newer bundle may not
}

func (u *unendorsed) Error() string { return u.cause.Error() + u.remedy }

func (u *unendorsed) Unwrap() error { return u.cause }

// VerifyEndorsement checks that the CA's bundle key has endorsed a server whose chain was verified, if the pin file or
// the newest signed bundle requires that. Otherwise it warns once if other CAs may share the root. The connection must
// have asked for the endorsement.
//
// The pin file comes first, so that it also protects an agent that once pinned an impostor's key.
func (a *Anchor) VerifyEndorsement(cs tls.ConnectionState) (err error) {
	if a.config.Pin != "" {
		if err := endorsement.Verify(cs, a.config.Pin); err != nil {
			return &unendorsed{cause: err, remedy: "; check the server's address and the configured pin"}
		}
		return nil
	}
	pin, roots := "", a.config.RootsFile
	if roots != "" {
		pin, err = endorsement.ReadPin(roots)
	}
	u := &unendorsed{remedy: fmt.Sprintf("; check the server's address, and the pin in %s", endorsement.PinFile(roots))}
	if pin == "" {
		pin, u.remedy, u.byBundle = a.requiredPin(), a.remedy(), true
	}
	if pin != "" {
		u.cause = endorsement.Verify(cs, pin)
		if u.cause != nil {
			return u
		}
		return nil
	}
	if err == nil && roots != "" && endorsement.SharedRoot(cs) {
		a.unpinned.Do(func() {
			a.config.Logger.Warn("verified the server only by a root that other CAs may share; add the CA pin, so that "+
				"none of them can pose as the server", "file", endorsement.PinFile(roots))
		})
	}
	return err
}

// requiredPin returns the pin of the pinned key if the newest bundle requires endorsed servers, and otherwise "".
func (a *Anchor) requiredPin() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.endorsed {
		return ""
	}
	return trust.KeyFingerprint(a.key)
}
