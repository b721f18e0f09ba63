package svid

import (
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

func expiredError(kind string, id fmt.Stringer, at time.Time) error {
	return fmt.Errorf("the %s of %s expired at %s, and the agent has not renewed it; see the agent's log",
		kind, id, text.Time(at))
}

// unexpired fails if the default SVID has expired or is not yet valid, because the next one is another identity. It
// drops any other such SVID with a warning.
func (r response) unexpired(warn func(error)) (response, error) {
	var valid []*x509svid.SVID
	for i, s := range r.SVIDs {
		leaf := s.Certificates[0]
		err := expiredError("SVID", s.ID, leaf.NotAfter)
		if time.Now().Before(leaf.NotBefore) {
			err = fmt.Errorf("the SVID of %s is not valid before %s; check the clock, and see the agent's log",
				s.ID, text.Time(leaf.NotBefore))
		}
		switch {
		case pki.Current(leaf, time.Now()):
			valid = append(valid, s)
		case i == 0:
			return r, err
		default:
			warn(err)
		}
	}
	r.X509Context = &workloadapi.X509Context{SVIDs: valid, Bundles: r.Bundles}
	return r, nil
}

// warnAtExpiry replaces the warning that a watcher prints if no renewal arrives in time.
func (s *sink) warnAtExpiry(svid *x509svid.SVID) {
	if s.stopExpiry != nil {
		s.stopExpiry()
	}
	at := svid.Certificates[0].NotAfter
	s.stopExpiry = clock.At(at, func() { s.warn(expiredError("SVID", svid.ID, at)) })
}
