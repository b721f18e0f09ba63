package client

import (
	"crypto/tls"
	"fmt"

	"github.com/chancery-project/chancery/trust/endorsement"
)

// unendorsed is the error for a server that the bundle key has not endorsed, although that is required.
type unendorsed struct {
	cause    error
	remedy   string // appended to the message
	byBundle bool   // no configured pin requires the endorsement, so a newer bundle may lift the requirement
}

func (u *unendorsed) Error() string { return u.cause.Error() + u.remedy }

func (u *unendorsed) Unwrap() error { return u.cause }

// VerifyEndorsement applies the key history that a server presents. It then checks that the CA's bundle key has
// endorsed that server, if a configured pin, a known recovery key, an overruled key or the newest signed bundle
// requires that. Otherwise it warns once if other CAs may share the root. The connection must have asked for the
// endorsement, and the caller must verify the chain.
//
// A new pin in the pin file overrules every learned key, so it also frees an agent that once pinned an impostor's key.
func (a *PinnedTrust) VerifyEndorsement(cs tls.ConnectionState) (err error) {
	server := endorsement.ServerOf(cs)
	pin := a.config.Pin
	roots := a.config.RootsFile
	u := &unendorsed{remedy: "; check the server's address and the configured pin"}
	if pin == "" && roots != "" {
		pin, err = endorsement.ReadPin(roots)
		u.remedy = fmt.Sprintf("; check the server's address, and the pin in %s", endorsement.PinFile(roots))
	}
	a.mu.Lock()
	a.configure(pin)
	a.follow(endorsement.HistoryOf(server))
	keys := a.keys.Trust
	required := a.endorsed || a.keys.Overruled || a.keys.Recovery != ""
	a.mu.Unlock()
	if pin == "" {
		u.remedy = a.pinRemedy()
		u.byBundle = true
	}
	if pin != "" || required {
		u.cause = keys.Verify(server)
		if u.cause != nil {
			return u
		}
		return nil
	}
	if err == nil && roots != "" && endorsement.SharedRoot(server) {
		a.unpinned.Do(func() {
			a.config.Logger.Warn("verified the server only by a root that other CAs may share; add the CA pin, so that "+
				"none of them can pose as the server", "file", endorsement.PinFile(roots))
		})
	}
	return err
}
