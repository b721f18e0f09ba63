package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// maxWindow is the furthest that a leader sets Rotation.NotBefore ahead.
const maxWindow = time.Hour

// clockGuard protects rotations from a clock that was wrong. The gates wait for stored times, so a time from a clock
// that was a year ahead would block the rotation for a year. Only Manager.Run uses it.
type clockGuard struct {
	config *Config

	redated time.Time // when redateRotation last succeeded
}

// checkClock returns an error while a rotation must wait for the clock to be confirmed. By a clock that is ahead, every
// lagging consumer seems to have expired. A compromised root is replaced regardless.
func (g *clockGuard) checkClock(r *document.Rotation) error {
	skew := g.config.Authority.Clock().Doubt()
	if skew.Ahead == 0 || r == nil || r.Kind != document.KindRoot || r.Reason == document.ReasonCompromised {
		return nil
	}
	return fmt.Errorf("waiting until the clock can be trusted: %s", skew.Why)
}

// redateRotation restarts the timed waits of a rotation after a clock was corrected.
func (g *clockGuard) redateRotation(ctx context.Context, now time.Time) error {
	a := g.config.Authority
	td := g.config.Domain
	jumped := !g.redated.IsZero() && clock.Jumped(g.redated, now)
	if doc := a.Document(); doc.Rotating(td) != nil && (jumped || isPostdated(doc, td, now)) {
		if err := a.ChangeAsLeader(ctx, func(next *document.Document) error {
			if next.Rotating(td) == nil {
				return replica.ErrUnchanged
			}
			redate(next, next.Rotating(td), now.UTC())
			return nil
		}); err != nil {
			return err
		}
		g.config.Logger.Warn("a clock has jumped; the rotation's timed waits start again")
	}
	g.redated = now
	return nil
}

// isPostdated reports whether a time that the gates wait for was stored by a clock that was ahead.
func isPostdated(doc *document.Document, td trust.Domain, now time.Time) bool {
	r := doc.Rotating(td)
	future := func(t time.Time) bool { return clock.Future(t, now) }
	return future(r.Started) || future(r.Since) || future(r.Spread) || future(r.Delivered) ||
		future(r.NotBefore.Add(-maxWindow)) ||
		slices.ContainsFunc(doc.Logs, func(l document.LogState) bool {
			return l.DeclaredDead != nil && future(*l.DeclaredDead)
		})
}

// redate moves the future times of a rotation to the present, and restarts the wait for readers.
func redate(doc *document.Document, r *document.Rotation, now time.Time) {
	if clock.Future(r.Started, now) {
		if !r.Deadline.IsZero() && r.Deadline.After(r.Started) {
			r.Deadline = now.Add(r.Deadline.Sub(r.Started))
		}
		r.Started = now
	}
	if clock.Future(r.Since, now) {
		// Keep each override on its side of the phase's start, which moves to now.
		for i := range r.Overrides {
			if o := &r.Overrides[i]; o.Time.Before(r.Since) && !o.Time.Before(now) {
				o.Time = now.Add(-time.Second)
			} else if o.Time.After(now) {
				o.Time = now
			}
		}
		r.Since = now
	}
	r.Spread = time.Time{}
	r.Delivered = clock.Earlier(r.Delivered, now)
	r.NotBefore = clock.Earlier(r.NotBefore, now.Add(maxWindow))
	for i := range doc.Logs {
		if l := &doc.Logs[i]; l.DeclaredDead != nil && clock.Future(*l.DeclaredDead, now) {
			l.DeclaredDead = &now
		}
	}
}
