package console

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

// crlLifetime is the shortest lifetime that ca/revocation gives a CRL.
const crlLifetime = 7 * day

// timeline shows when the CA's certificates, keys and CRLs expire, and when they are renewed. Its scale is logarithmic,
// because a root lasts years and a CRL days.
type timeline struct {
	Rows []milestone // the next event first
	now  time.Time
	span time.Duration
}

// milestone is a row of the timeline.
type milestone struct {
	Name, ID string
	Cert     *health.Certificate // nil for a key or a CRL
	State    string              // of a key
	// Expires is zero for a JWT key, and Planned is zero if the server plans no step.
	Expires, Planned time.Time
	Plan             string // a sentence, or with Planned a verb such as "Rotates", which the time follows
}

// tick is a mark on the axis.
type tick struct {
	Label string
	At    float64
}

// newTimeline builds the timeline of a server. rootMaxAge is in seconds, and nil if the server does not report it.
func newTimeline(s *health.State, keys []*adminv1.JWTKeyInfo, rootMaxAge *int64) *timeline {
	t := &timeline{now: s.Time, span: day}
	for i := range s.Certs {
		if c := &s.Certs[i]; c.Kind != health.KindServer {
			m := milestone{Name: c.Kind, ID: c.ID, Cert: c, Expires: c.NotAfter}
			m.Planned, m.Plan = planFor(s, c, rootMaxAge)
			t.Rows = append(t.Rows, m)
		}
	}
	for _, k := range keys {
		verb := map[string]string{"prepared": "Starts to sign", "active": "Rotates", "retiring": "Is removed"}[k.State]
		m := milestone{Name: "JWT key", ID: k.Id, State: k.State, Planned: timeOf(k.Until), Plan: verb}
		if m.Planned.IsZero() {
			m.Plan = "No step is planned yet"
		}
		if verb != "" { // a tainted key is gone
			t.Rows = append(t.Rows, m)
		}
	}
	if c := s.CRLs; c != nil && c.NextUpdate != nil {
		t.Rows = append(t.Rows, crlMilestone(s, *c.NextUpdate))
	}
	for _, m := range t.Rows {
		t.span = max(t.span, m.End().Sub(t.now))
	}
	slices.SortStableFunc(t.Rows, func(a, b milestone) int {
		return cmp.Or(a.Planned, a.Expires).Compare(cmp.Or(b.Planned, b.Expires))
	})
	return t
}

// planFor returns when and how a certificate is renewed, as milestone.Planned and Plan. It repeats the schedules of
// rotate/controller and ca/parent/renewal.
func planFor(s *health.State, c *health.Certificate, rootMaxAge *int64) (time.Time, string) {
	var never time.Time
	half := c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 2)
	switch root := c.Kind == health.KindRoot; {
	case !c.InUse:
		return never, "No renewal is needed now"
	case s.Rotation != nil && (c.Kind == health.KindIssuer || s.Rotation.Kind == health.KindRoot):
		return never, "A rotation is in progress"
	case c.Kind == health.KindIntermediate:
		return never, "Its own CA must renew it"
	case root && s.RenewedBy != health.RenewedByServer:
		return never, "You must supply its successor"
	case root && rootMaxAge == nil:
		return never, "The server does not report `rotation.rootMaxAge`"
	case root && *rootMaxAge > 0:
		return c.NotBefore.Add(time.Duration(*rootMaxAge) * time.Second), "Rotates"
	case root:
		return never, "Not renewed automatically. Before it expires, run `chancery rotate start --root`"
	case s.RenewedBy == health.RenewedByServer:
		return half, "Rotates"
	case s.RenewedBy == health.RenewedByParent:
		return half, "Renews at the latest"
	case s.RenewedBy == health.RenewedByImport:
		return never, "Renew it with `chancery authority csr`"
	}
	return never, "You must replace the issuer files"
}

// crlMilestone describes the CRL that expires first. The server signs a CRL again at half of its lifetime, unless it
// already lasts as long as its issuer.
func crlMilestone(s *health.State, expires time.Time) milestone {
	m := milestone{Name: "CRL", Expires: expires, Plan: "It lasts as long as its issuer"}
	final := func(c health.Certificate) bool { return c.NotAfter.Sub(expires).Abs() < time.Minute }
	if !slices.ContainsFunc(s.Certs, final) {
		m.Planned = expires.Add(-max(crlLifetime/2, time.Duration(s.MaxTTL)*time.Second))
		m.Plan = "Renews"
	}
	return m
}

// End returns the end of the row's bar.
func (m milestone) End() time.Time { return cmp.Or(m.Expires, m.Planned) }

// At returns the position of a time, in percent.
func (t *timeline) At(when time.Time) float64 {
	scale := func(d time.Duration) float64 { return math.Log1p(min(max(d, 0), t.span).Hours()) }
	return math.Round(1000*scale(when.Sub(t.now))/scale(t.span)) / 10
}

// Ticks returns the marks that fit on the axis.
func (t *timeline) Ticks() []tick {
	all := []tick{{"now", 0}}
	for _, x := range []struct {
		label string
		d     time.Duration
	}{{"6 h", 6 * time.Hour}, {"1 d", day}, {"7 d", 7 * day}, {"30 d", 30 * day}, {"1 y", 365 * day}, {"5 y", 1825 * day}} {
		if x.d <= t.span {
			all = append(all, tick{x.label, t.At(t.now.Add(x.d))})
		}
	}
	return all
}
