package evidence

import "github.com/chancery-project/chancery/ca/statusrecord"

// SetNextBundleKey sets the field of that name in the replica's evidence.
func (l *Ledger) SetNextBundleKey(answer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := l.nextBundleKey != answer
	l.nextBundleKey = answer
	if changed && l.acknowledged { // otherwise Acknowledge writes it
		l.config.StatusRecords.SetEvidence(func(e *statusrecord.Evidence) { e.NextBundleKey = answer })
		l.config.StatusRecords.Hurry()
	}
}
