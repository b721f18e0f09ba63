package health

import (
	"context"
	"slices"
	"sync"
	"time"
)

// lasting is how long a task must fail to be a finding. A task that is not retried for that long has ended, as when its
// replica is no longer the leader.
const lasting = 5 * time.Minute

// Tasks collects the failures of background work that has no finding of its own.
type Tasks struct{ failures sync.Map }

type taskFailure struct {
	first, last time.Time
	text        string
}

type tasksKey struct{}

// In returns a context whose reports go to t.
func (t *Tasks) In(ctx context.Context) context.Context { return context.WithValue(ctx, tasksKey{}, t) }

// ReportTask records the result of each attempt at a task. problem says what a failure means, and identifies the task.
func ReportTask(ctx context.Context, problem string, err error) {
	t, _ := ctx.Value(tasksKey{}).(*Tasks)
	switch {
	case t == nil:
	case err == nil:
		t.failures.Delete(problem)
	default:
		f := taskFailure{time.Now(), time.Now(), problem + ": " + err.Error()}
		if before, ok := t.failures.Load(problem); ok && time.Since(before.(taskFailure).last) < lasting {
			f.first = before.(taskFailure).first
		}
		t.failures.Store(problem, f)
	}
}

// Failing describes the lasting failures.
func (t *Tasks) Failing() (cases []string) {
	for _, value := range t.failures.Range {
		if f := value.(taskFailure); f.last.Sub(f.first) >= lasting && time.Since(f.last) < lasting {
			cases = append(cases, f.text)
		}
	}
	slices.Sort(cases)
	return cases
}
