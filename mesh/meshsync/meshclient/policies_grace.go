package meshclient

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
)

const (
	// olderGrace is how long sets with lower resource versions are rejected from servers whose watch works. It is
	// finite because an API server that was restored from a backup, or replaced, has lower versions permanently. The
	// time adds up across such servers, because an agent leaves each after a few minutes, and starts again after a
	// restart. It does not run without a server or while the server's watch is failing; otherwise every agent would
	// accept stale policies ten minutes into an outage.
	olderGrace = 10 * time.Minute
	// olderMinWait is the minimum wait on the current server. One that is only slightly behind catches up in that time.
	olderMinWait = 30 * time.Second
)

// gracePeriod holds a set that was rejected as older, and measures how much of olderGrace is used. Its clock runs only
// while it holds a set from a server whose watch works. The table's mu guards it.
type gracePeriod struct {
	set     *chanceryv1.PolicySet // nil for none
	why     *olderError           // why set was rejected
	started time.Time             // when the clock last started; zero while it is stopped
	used    time.Duration         // how long the clock ran before started
	changed chan struct{}         // signals that end may have changed
}

// postpone holds an older set until the server sends another. It returns false once the grace period is over.
func (g *gracePeriod) postpone(set *chanceryv1.PolicySet, why *olderError) bool {
	now := time.Now()
	g.set = set
	g.why = why
	if why.failing {
		g.stopClock()
	} else if !g.running() {
		g.started = now
	}
	if g.over(now) {
		return false
	}
	notify.Wake(g.changed)
	return true
}

// drop discards the held set, if any. Its wait counts toward the next one's.
func (g *gracePeriod) drop() {
	g.stopClock()
	g.set = nil
	g.why = nil
}

func (g *gracePeriod) stopClock() {
	if g.running() {
		g.used += time.Since(g.started)
		g.started = time.Time{}
	}
}

func (g *gracePeriod) running() bool { return !g.started.IsZero() }

// end returns when the held set is accepted, if the clock is running.
func (g *gracePeriod) end() time.Time { return g.started.Add(max(olderGrace-g.used, olderMinWait)) }

func (g *gracePeriod) over(now time.Time) bool { return g.running() && !now.Before(g.end()) }

// acceptAfterGrace accepts the held set when its grace period is over. It runs until ctx is canceled.
func (t *PolicyTable) acceptAfterGrace(ctx context.Context) {
	task.Loop{Wake: t.grace.changed}.RunTimed(ctx, func(context.Context) (time.Duration, error) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.grace.over(time.Now()) {
			t.take(t.grace.set)
		}
		if !t.grace.running() {
			return task.Never, nil
		}
		return time.Until(t.grace.end()), nil
	})
}

// Older reports whether the current server's set was rejected as older than another server's.
func (t *PolicyTable) Older() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.grace.set != nil
}
