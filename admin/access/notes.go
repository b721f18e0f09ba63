package access

import (
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
)

// noteEvery is the minimum interval between audit records for the same actor and read.
const noteEvery = time.Hour

// maxNoted bounds the remembered reads.
const maxNoted = 4096

// Notes records frequent reads, such as those by monitoring, in the audit log: once an hour for each actor and read. It
// appends asynchronously, so that status can still report an audit log that cannot be written.
type Notes struct {
	log *audit.Log

	mu    sync.Mutex // guards noted
	noted map[[2]string]time.Time
}

// NewNotes returns Notes that append to log.
func NewNotes(log *audit.Log) *Notes { return &Notes{log: log, noted: map[[2]string]time.Time{}} }

// Note records a read, unless it was recorded within the last hour. The audit log reports its own write errors.
func (n *Notes) Note(actor, what string) {
	if n.due(actor, what) {
		_ = n.log.Note(audit.Record{
			Event: audit.Admin, Actor: actor, Outcome: audit.OutcomeRead, Detail: what + " (noted once an hour)",
		})
	}
}

// due reports whether a read should be recorded, and remembers it. When the map is full it forgets everything, which
// only causes earlier records.
func (n *Notes) due(actor, what string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	key := [2]string{actor, what}
	last, ok := n.noted[key]
	if ok && time.Since(last) < noteEvery {
		return false
	}
	if !ok && len(n.noted) >= maxNoted {
		clear(n.noted)
	}
	n.noted[key] = time.Now()
	return true
}
