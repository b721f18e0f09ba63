package machine

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/clock"
)

// maxGrace is enough for a reboot, and for an agent's longest pause between attempts to connect.
const maxGrace = 2 * time.Minute

// Survey counts the enrolled machines, and lists those that are not connected to this replica. It returns nil if no
// machine is enrolled.
func (r *Registry) Survey(ctx context.Context, connected func(name string) bool) *adminv1.MachineSurvey {
	contacts := r.contacts.all()
	// An SVID has at least a third of its lifetime left when its agent disappears.
	grace := min(r.profile.DefaultTTL()/6, maxGrace)
	out := &adminv1.MachineSurvey{Grace: durationpb.New(grace), Purged: r.purger.after > 0}
	out.Lag = durationpb.New(r.contacts.resolution() + 2*r.purger.round())
	now := time.Now()
	recovered := r.state.recovered()
	rows.EachMachine(r.state.rows.For(ctx), now, func(name, uid string, seen time.Time, expires bool) {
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
	m := live(r.state.rows, name, time.Now())
	return m != nil && m.UID == uid && m.Expires.IsZero() && r.purger.after == 0
}
