package policyserver

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
)

// pollInterval is how often files and the authority document are checked.
const pollInterval = time.Second

// Writers truncate a file first, and replace several files one by one. So changed files apply only once they have not
// changed for settle. After mostSettles such waits, they apply anyway.
const (
	settle      = 100 * time.Millisecond
	mostSettles = 50
)

// Watch polls until ctx is canceled. It calls apply once every file has been loaded, and after each later change has
// settled.
func (w *Watcher) Watch(ctx context.Context, apply func()) error {
	loaded := false
	return task.Loop{Every: pollInterval}.Run(ctx, task.Do(func() {
		due := w.pollUntilSettled(ctx)
		if !loaded {
			due = w.Synced()
		}
		if due && ctx.Err() == nil {
			loaded = true
			apply()
		}
	}))
}

// pollUntilSettled polls until the files stop changing, because a half-written file would lack policies. It reports
// whether anything changed.
func (w *Watcher) pollUntilSettled(ctx context.Context) (changed bool) {
	for n := 0; n < mostSettles && w.Poll(); n++ {
		changed = true
		if !clock.Sleep(ctx, settle) {
			break
		}
	}
	return changed
}
