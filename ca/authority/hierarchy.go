package authority

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

var errUndistributed = errors.New("the parent has not confirmed that every cluster has it; see `chancery downstream " +
	"list` there")

// awaitClusters returns a pendingError while another cluster of the fleet may lack the CRL of the prepared issuer id.
// It does not wait if using, the active issuer's certificate, is not yet valid or is about to expire.
func (a *Manager) awaitClusters(id string, using *x509.Certificate, now time.Time) error {
	if now.Before(using.NotBefore) || using.NotAfter.Sub(now) < a.lead(using) {
		return nil
	}
	s := a.stateOf(a.Document())
	if s.Parent != nil && !s.Parent.Distributed(id) {
		return &pendingError{id, errUndistributed}
	}
	next := s.Authorities.Get(document.KindIssuer, id)
	for i := range s.Downstream {
		x := &s.Downstream[i]
		silent := next != nil && x.Contact.Before(next.Created) && now.Sub(x.Contact) > document.SilentAfter
		loading := x.Report != nil && x.Report.LoadingCRLs
		mayLackCRL := silent || loading
		// Proxies get CRLs only while something is revoked, so a missing CRL does no harm at other times.
		if mayLackCRL && x.Counts(now) && s.Revoking(now) {
			return &pendingError{id, fmt.Errorf("workloads of cluster %s may lack it", s.Downstream.Name(x))}
		}
	}
	return nil
}
