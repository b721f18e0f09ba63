package machine

import (
	"context"
	"maps"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/clock"
)

// maxGrace is enough for a reboot, and for an agent's longest pause between attempts to connect.
const maxGrace = 2 * time.Minute

// recovered returns the time of the last recovery from a theft, or zero.
func (r *Registry) recovered() time.Time {
	if s := r.document().Of(r.env.Replica.Domain()); s != nil && s.Recovered != nil {
		return s.Recovered.Time
	}
	return time.Time{}
}

// Survey counts the enrolled machines, and lists those that are not connected to this replica. It returns nil if no
// machine is enrolled.
func (r *Registry) Survey(ctx context.Context, connected func(name string) bool) *adminv1.MachineSurvey {
	r.contacts.mu.Lock()
	contacts := maps.Clone(r.contacts.last)
	r.contacts.mu.Unlock()
	// An SVID has at least a third of its lifetime left when its agent disappears.
	grace := min(r.env.Profile.DefaultTTL()/6, maxGrace)
	out := &adminv1.MachineSurvey{Grace: durationpb.New(grace), Purged: r.purgeAfter > 0}
	out.Lag = durationpb.New(r.resolution() + 2*r.round())
	now := time.Now()
	recovered := r.recovered()
	rows.EachMachine(r.env.Rows.For(ctx), now, func(name, uid string, seen time.Time, expires bool) {
		out.Enrolled++
		if connected(name) {
			return
		}
		contact := contacts[enrollment{name, uid}]
		// Has it connected since the last recovery? A stored time far in the future comes from a wrong clock, and
		// proves nothing.
		returned := contact.After(recovered) || (seen.After(recovered) && seen.Sub(now) <= maxSilence)
		seen = clock.Later(seen, contact)
		out.Unconnected = append(out.Unconnected, &adminv1.UnconnectedMachine{
			Name: name, UnseenSeconds: max(0, now.Unix()-seen.Unix()), Expires: expires,
			MissedRecovery: !recovered.IsZero() && !returned,
		})
	})
	if out.Enrolled == 0 {
		return nil
	}
	return out
}

// Expected reports whether a machine should always be connected: it is enrolled, has no lifetime, and is not subject to
// purging.
func (r *Registry) Expected(name, uid string) bool {
	m := live(r.env.Rows, name, time.Now())
	return m != nil && m.UID == uid && m.Expires.IsZero() && r.purgeAfter == 0
}
