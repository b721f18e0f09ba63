package authority

import (
	"crypto/x509"
	"errors"
	"time"
)

var errUndistributed = errors.New("the parent has not confirmed that every cluster has it; see `chancery downstream " +
	"list` there")

// awaitClusters holds back a prepared issuer while another cluster under a followed parent may lack its CRL, and the
// issuer in use has time left.
func (a *Keeper) awaitClusters(id string, using *x509.Certificate, now time.Time) error {
	p := a.stateOf(a.Document()).Parent
	if p == nil || p.Distributed(id) || now.Before(using.NotBefore) || using.NotAfter.Sub(now) < a.lead(using) {
		return nil
	}
	return &pendingError{id, errUndistributed}
}
