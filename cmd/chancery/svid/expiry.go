package svid

import (
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/internal/text"
)

func expiredError(kind string, id fmt.Stringer, at time.Time) error {
	return fmt.Errorf("the %s of %s expired at %s, and the agent has not renewed it; see the agent's log",
		kind, id, text.Time(at))
}

// unexpired fails if the default SVID has expired, because the next one is another identity. It drops any other expired
// SVID with a warning.
func (r response) unexpired(warn func(error)) (response, error) {
	var valid []*x509svid.SVID
	for i, s := range r.SVIDs {
		switch at := s.Certificates[0].NotAfter; {
		case time.Now().Before(at):
			valid = append(valid, s)
		case i == 0:
			return r, expiredError("SVID", s.ID, at)
		default:
			warn(expiredError("SVID", s.ID, at))
		}
	}
	r.X509Context = &workloadapi.X509Context{SVIDs: valid, Bundles: r.Bundles}
	return r, nil
}

// warnAtExpiry replaces the warning that a watcher prints if no renewal arrives in time.
func (s *sink) warnAtExpiry(svid *x509svid.SVID) {
	if s.expiry != nil {
		s.expiry.Stop()
	}
	at := svid.Certificates[0].NotAfter
	s.expiry = time.AfterFunc(time.Until(at), func() { s.warn(expiredError("SVID", svid.ID, at)) })
}
