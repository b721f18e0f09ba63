package machine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/join"
)

// This file reports machines that a restore has dropped, because they enrolled after the backup. Their keys are gone
// too, so the server cannot authenticate them, and anyone can claim to be one. The report is therefore limited in size,
// and to the time after a restore.
const (
	maxUnknown      = 20
	keepUnknown     = 15 * time.Minute    // after the last call; an agent retries much more often
	reportUnknownBy = 30 * 24 * time.Hour // after the restore
)

// Dropped holds the names of the refused machines that a restore may have dropped. It is safe for concurrent use.
type Dropped struct {
	state storedState

	mu       sync.Mutex
	last     map[string]time.Time // their last calls
	overflow time.Time            // the last call for which there was no room
}

// record records the refusal of an enrollment, if the last restore can explain it.
func (u *Dropped) record(c join.Claims) {
	d := u.state.document()
	now := time.Now()
	if d.Imported == nil || now.Sub(d.Imported.Time) > reportUnknownBy || !join.ValidName(c.Name) {
		return
	}
	// Skip an enrollment that the present or the restored state has seen, or that was evicted. It was removed on
	// purpose.
	seenBy := func(version uint64) bool { return document.SameEpoch(c.Version, version) && c.Version <= version }
	if seenBy(d.Version) || seenBy(d.Imported.Version) ||
		rows.UsedTokens.Get(u.state.rows, rows.EvictedID(c.UID)) != nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.forgetSilent(now)
	if _, listed := u.last[c.Name]; listed || len(u.last) < maxUnknown {
		u.last[c.Name] = now
	} else {
		u.overflow = now
	}
}

// forgetSilent removes the machines that have stopped calling. The caller holds the lock.
func (u *Dropped) forgetSilent(now time.Time) {
	maps.DeleteFunc(u.last, func(_ string, last time.Time) bool { return now.Sub(last) > keepUnknown })
}

// Describe lists the machines that this replica refuses since a restore, or returns "" if there are none.
func (u *Dropped) Describe() string {
	by := u.state.document().Imported
	now := time.Now()
	if by == nil {
		return ""
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.forgetSilent(now)
	maps.DeleteFunc(u.last, func(name string, _ time.Time) bool { // it has enrolled again
		m := live(u.state.rows, name, now)
		return m != nil && !m.Enrolled.Before(by.Time)
	})
	if len(u.last) == 0 {
		return ""
	}
	names := strings.Join(slices.Sorted(maps.Keys(u.last)), ", ")
	if now.Sub(u.overflow) <= keepUnknown {
		names += " and more"
	}
	return fmt.Sprintf("are refused, because the state that was restored at %s does not have them: %s",
		text.Time(by.Time), names)
}
