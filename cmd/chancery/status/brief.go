package status

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

// shortID is how many characters of a key ID the brief summary shows, as the console does.
const shortID = 12

// brief prints at most ten rows, whatever the size of the installation. It omits no problem, because every failure
// in a state is also a finding or is listed as unknown.
func (w summary) brief(s *health.State) {
	if answers := w.answers(); answers != "" {
		w.row("replicas", "%s", answers)
	} else {
		w.server(s)
	}
	w.row("trust domain", "%s", s.TrustDomain)
	for _, kind := range []string{health.KindRoot, health.KindIssuer} {
		inUse := func(c health.Certificate) bool { return c.Kind == kind && c.InUse }
		if i := slices.IndexFunc(s.Certs, inUse); i >= 0 {
			c := &s.Certs[i]
			w.row(kind, "%s, %s", text.Clip(c.ID, shortID), expiry(c))
		}
	}
	if s.Rotation != nil {
		w.rotation(s.Time, s.Rotation)
	} else {
		w.row("rotation", "none in progress")
	}
	w.agents(s)
	if r, where := w.requests(s); r != nil {
		w.row("requests", "%d issued and %d refused %s%s", r.Issued.Hour, r.Refused.Hour, w.period(s), where)
	}
}

// period names the time that the hourly counts cover.
func (w summary) period(s *health.State) string {
	if w.all != nil && w.all.Period != "" {
		return w.all.Period
	}
	return status.Period(s)
}

func expiry(c *health.Certificate) string {
	if c.SecondsLeft < 0 {
		return "EXPIRED " + text.Time(c.NotAfter)
	}
	return "expires " + text.Time(c.NotAfter) + ", " + health.Span(time.Duration(c.SecondsLeft)*time.Second) + " left"
}
