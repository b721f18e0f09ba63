package hub

import (
	"bytes"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
)

const (
	// pushInterval is the minimum time between two pushes. Each full pushBytes of the update add that much again: an
	// update of 200 KiB is pushed at most every 40 s.
	pushInterval = 10 * time.Second
	pushBytes    = 64 << 10
	// checkpointInterval is the minimum time before a push that has nothing new but checkpoints. Every certificate
	// changes those, so a busy server would otherwise send all agents their roots and CRLs all the time.
	checkpointInterval = 5 * time.Minute
)

// push records one resending of the current roots and CRLs to all agents, whose purpose is to bring them the latest
// checkpoints and high-water mark. Each stream gets it after a random delay; see isDue.
type push struct {
	number      uint64 // counts the pushes
	time        time.Time
	checkpoints []string
	markVersion uint64
}

// update is one version of the state that all agents are sent.
type update struct {
	version uint64
	content uint64 // the version at which roots or CRLs changed last
	shared  []byte // the encoded update, without the fields that are set per stream
}

// broadcast holds the roots and CRLs that all agents are sent, and decides when they are sent again. The hub's lock
// guards it.
type broadcast struct {
	firstVersion uint64         // the process's start time, in Unix microseconds
	current      *update        // nil before the first publish
	published    time.Time      // when the roots or CRLs changed last
	changed      notify.Guarded // wakes all streams when there is something to send
	pushed       push           // the latest push of checkpoints
	wantReports  bool           // the next push is sent even if nothing has changed; see requestReports
}

// has reports whether the current update has these encoded roots and CRLs.
func (b *broadcast) has(shared []byte) bool {
	return b.current != nil && bytes.Equal(b.current.shared, shared)
}

// publish sends encoded roots and CRLs under a new version, which agents must acknowledge.
func (b *broadcast) publish(shared []byte) {
	v := b.firstVersion
	if b.current != nil {
		v = b.current.version + 1
	}
	b.published = time.Now()
	b.current = &update{v, v, shared}
	b.changed.Notify()
}

// repeat sends the current roots and CRLs again under a new version. Agents answer it, but do not lag meanwhile.
func (b *broadcast) repeat() {
	b.current = &update{b.current.version + 1, b.current.content, b.current.shared}
	b.changed.Notify()
}

// requestReports requests a fresh report from every agent, even if nothing has changed: each is resent the current
// update under a new version, and acknowledges it. The ledger limits how often it asks, so only a large update waits
// for the rate limit of pushIfDue.
func (b *broadcast) requestReports() {
	if b.current == nil || len(b.current.shared) >= pushBytes {
		b.wantReports = true
		return
	}
	b.pushed.time = time.Now()
	b.repeat()
}

// pushIfDue sends the checkpoints and the high-water mark, if they have changed and the last push is old enough.
func (b *broadcast) pushIfDue(now time.Time, checkpoints []string, mark uint64) {
	age := now.Sub(b.pushed.time)
	if b.current == nil || age < pushInterval*time.Duration(1+len(b.current.shared)/pushBytes) {
		return
	}
	switch {
	case b.wantReports || mark != b.pushed.markVersion:
		b.repeat()
	case age >= checkpointInterval && !slices.Equal(checkpoints, b.pushed.checkpoints):
		// The version stays, because an agent acknowledges a new one with its whole state.
		b.changed.Notify()
	default:
		return
	}
	b.pushed = push{b.pushed.number + 1, now, checkpoints, mark}
	b.wantReports = false
}

// acknowledge records that a stream's agent has applied a version. Only one that this process has sent on that stream
// counts.
func (b *broadcast) acknowledge(s *stream, version uint64) {
	if version >= b.firstVersion && version <= s.sent && version > s.acknowledged {
		s.acknowledged = version
	}
}

// awaits reports whether a stream's agent has yet to acknowledge the latest roots and CRLs.
func (b *broadcast) awaits(s *stream) bool {
	return b.current != nil && s.acknowledged < b.current.content
}

// answeredBy reports whether a stream's agent has acknowledged or rejected the latest roots and CRLs.
func (b *broadcast) answeredBy(s *stream) bool {
	return !b.awaits(s) || (s.refused != "" && s.sent >= b.current.content)
}
