package health

import (
	"context"
	"slices"
	"sync"
	"time"
)

// taskEnded is how long after its last failure a task counts as ended, as when its replica is no longer the leader.
const taskEnded = 5 * time.Minute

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
		if before, ok := t.failures.Load(problem); ok && time.Since(before.(taskFailure).last) < taskEnded {
			f.first = before.(taskFailure).first
		}
		t.failures.Store(problem, f)
	}
}

// Problems is the Check of the tasks.
func (t *Tasks) Problems() []Finding {
	var cases []string
	for _, value := range t.failures.Range {
		if f := value.(taskFailure); f.last.Sub(f.first) >= Grace("task.failing") && time.Since(f.last) < taskEnded {
			cases = append(cases, f.text)
		}
	}
	slices.Sort(cases)
	return Warn("task.failing", "background work", "keeps failing", cases...)
}
