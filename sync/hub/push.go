package hub

import (
	"slices"
	"time"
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

// requestReports requests a fresh report from every agent, even if nothing has changed: each is resent the current
// update under a new version, and acknowledges it. The ledger limits how often it asks, so only a large update waits
// for the rate limit of PushCheckpoints.
func (h *Hub) requestReports() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.current == nil || len(h.current.shared) >= pushBytes {
		h.wantReports = true
		return
	}
	h.pushed.time = time.Now()
	h.set(&update{h.nextVersion(), h.current.content, h.current.shared})
}

// PushCheckpoints sends the checkpoints and the high-water mark, if they have changed and the last push is old enough.
// Call it about once a second.
func (h *Hub) PushCheckpoints(now time.Time) {
	checkpoints := h.config.History.Checkpoints()
	mark := h.config.History.HighWaterMark().GetVersion()
	h.mu.Lock()
	defer h.mu.Unlock()
	age := now.Sub(h.pushed.time)
	if h.current == nil || age < pushInterval*time.Duration(1+len(h.current.shared)/pushBytes) {
		return
	}
	switch {
	case h.wantReports || mark != h.pushed.markVersion:
		h.set(&update{h.nextVersion(), h.current.content, h.current.shared})
	case age >= checkpointInterval && !slices.Equal(checkpoints, h.pushed.checkpoints):
		// The version stays, because an agent acknowledges a new one with its whole state.
		h.changed.Notify()
	default:
		return
	}
	h.pushed = push{h.pushed.number + 1, now, checkpoints, mark}
	h.wantReports = false
}
