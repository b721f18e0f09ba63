package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/internal/lib/text"
)

// WithoutKeyHistory names the agents that cannot follow a rotation of the bundle key, or are not known to. An agent that
// is not connected counts until its certificates have expired.
func (l *Ledger) WithoutKeyHistory(now time.Time) (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.eachAgent(now, func(e *entry, v verdict) {
		earlier := slices.ContainsFunc(e.reports, func(x report) bool { return !x.readsKeyHistory })
		unknown := e.recovered && len(e.reports) == 0
		if (!earlier && !unknown) || v.isExcluded() {
			return
		}
		switch until := l.streamedUntil(e, now); {
		case e.connected():
			names = append(names, e.displayName())
		case int64(until) > now.Unix():
			names = append(names, e.displayName()+", which is not connected here and counts until "+formatSeconds(until))
		}
	})
	slices.Sort(names)
	if now.Before(l.previous.lost) {
		names = append(names, "agents that this replica has lost track of, which count until "+text.Time(l.previous.lost))
	}
	return names
}

// SetNextBundleKey sets the field of that name in the replica's evidence.
func (l *Ledger) SetNextBundleKey(answer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := l.nextBundleKey != answer
	l.nextBundleKey = answer
	if changed && l.acknowledged { // otherwise Acknowledge writes it
		l.config.Board.Vouch(func(e *board.Evidence) { e.NextBundleKey = answer })
		l.config.Board.Hurry()
	}
}
