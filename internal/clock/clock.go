package clock

import (
	"context"
	"time"
)

// Tolerance is how far two clocks may differ and still agree. Certificates are backdated by as much by default.
const Tolerance = time.Minute

// Jump returns how far the wall clock was set forward between two results of time.Now. It is negative if the clock was
// set back. Round(0) strips the monotonic reading, so this is the elapsed wall time less the elapsed monotonic time.
func Jump(then, now time.Time) time.Duration { return now.Round(0).Sub(then.Round(0)) - now.Sub(then) }

// Jumped reports whether the wall clock was set by more than Tolerance between two results of time.Now.
func Jumped(then, now time.Time) bool { return Jump(then, now).Abs() > Tolerance }

// Rebase converts an earlier result of time.Now to the present wall clock, so that its age survives serialization. If
// the clock was set forward by an hour since then, the result is an hour later.
func Rebase(then time.Time) time.Time {
	if jump := Jump(then, time.Now()); jump.Abs() > time.Second {
		return then.Round(0).Add(jump)
	}
	return then
}

// Future reports whether a stored time is later than an agreeing clock could have written it.
func Future(t, now time.Time) bool { return t.Sub(now) > Tolerance }

// Later returns the later of two times.
func Later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Earlier returns the earlier of two times.
func Earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// checkEvery is how often At reads the wall clock.
const checkEvery = 10 * time.Second

// At calls f on its own goroutine once the wall clock reaches t, unless stop is called first. Unlike a timer, it
// notices within checkEvery that the clock has jumped past t.
func At(t time.Time, f func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		for t = t.Round(0); time.Now().Before(t); {
			if !Sleep(ctx, min(time.Until(t), checkEvery)) {
				return
			}
		}
		if ctx.Err() == nil {
			f()
		}
	}()
	return cancel
}
