package access

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
)

// Each viewer gets readsPerWindow audit records in a window, and one more that counts the rest. Admin records are kept
// forever, so a viewer could otherwise fill the disk.
const (
	readsPerWindow = 60
	readWindow     = time.Hour
)

func newReadBudget(log *audit.Log) *limits.Rate[string] {
	return limits.NewWindowRate(readWindow, readsPerWindow, func(viewer string, omitted int) {
		_ = log.AppendAsync(audit.Record{Event: audit.Admin, Actor: viewer,
			Detail: text.Count(omitted, "more read") + " in the last " + text.Duration(readWindow)})
	})
}

// budgetKey is the context key of the rate limit on viewers' audit records. The guard sets it only for reads by callers
// who are not admins.
type budgetKey struct{}

// overBudget charges one audit record to a viewer's budget, and reports whether the budget was already used up. Admins
// have no budget.
func overBudget(ctx context.Context, actor string) bool {
	reads, viewer := ctx.Value(budgetKey{}).(*limits.Rate[string])
	if !viewer {
		return false
	}
	_, ok := reads.Allow(actor)
	return !ok
}

// recordEvery is the minimum interval between audit records for the same actor and read.
const recordEvery = time.Hour

// maxReads bounds the remembered reads.
const maxReads = 4096

// ReadLog records frequent reads, such as those by monitoring, in the audit log: once an hour for each actor and read.
// It appends asynchronously, so that status can still report an audit log that cannot be written.
type ReadLog struct {
	log *audit.Log

	mu       sync.Mutex              // guards recorded
	recorded map[[2]string]time.Time // the time of the last record, by actor and read
}

// NewReadLog returns a ReadLog that appends to log.
func NewReadLog(log *audit.Log) *ReadLog {
	return &ReadLog{log: log, recorded: map[[2]string]time.Time{}}
}

// Record records a read, unless it was recorded within the last hour. The audit log reports its own write errors.
func (n *ReadLog) Record(actor, what string) {
	if n.due(actor, what) {
		_ = n.log.AppendAsync(audit.Record{
			Event: audit.Admin, Actor: actor, Outcome: audit.OutcomeRead, Detail: what + " (noted once an hour)",
		})
	}
}

// due reports whether a read should be recorded, and remembers it. When the map is full it forgets everything, so that
// some reads are merely recorded again early.
func (n *ReadLog) due(actor, what string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	key := [2]string{actor, what}
	last, ok := n.recorded[key]
	if ok && time.Since(last) < recordEvery {
		return false
	}
	if !ok && len(n.recorded) >= maxReads {
		clear(n.recorded)
	}
	n.recorded[key] = time.Now()
	return true
}
