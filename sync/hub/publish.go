package hub

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
)

// Publish sets the state for all agents. The hub adds the version and the checkpoints. If only a reissue request is
// new, agents have nothing to acknowledge and are notified in turn; see Reissuer. If nothing is new, nothing is sent.
func (h *Hub) Publish(m *chanceryv1.SyncUpdate) error {
	// The reissue request is left out of the shared bytes, because each stream gets it in its own turn.
	r := m.GetReissue()
	m.Reissue = nil
	shared, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	m.Reissue = r
	if err != nil {
		return fmt.Errorf("encoding an update for agents: %w", err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.Reissuer.request
	if sameIssuers(before, r) { // agents keep their turns
		r = before
	}
	h.Reissuer.start(r, h.streams, h.reports.svids)
	// Agents may already have a request that is now withdrawn or replaced. Only a new update tells them so.
	replacesRequest := before != nil && before != r
	if replacesRequest || !h.updates.has(shared) {
		h.updates.publish(shared)
	}
	return nil
}

// sameIssuers reports whether both requests exist and name the same issuers.
func sameIssuers(a, b *chanceryv1.Reissue) bool {
	return a != nil && b != nil && slices.EqualFunc(a.GetIssuers(), b.GetIssuers(), bytes.Equal)
}

// Published returns when bundle or CRLs changed last; zero before the first.
func (h *Hub) Published() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.updates.published
}

// PushCheckpoints sends the checkpoints and the high-water mark, if they have changed and the last push is old enough.
// Call it about once a second.
func (h *Hub) PushCheckpoints(now time.Time) {
	checkpoints := h.config.History.Checkpoints()
	mark := h.config.History.HighWaterMark().GetVersion()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.updates.pushIfDue(now, checkpoints, mark)
}

// requestReports makes every agent send a fresh report.
func (h *Hub) requestReports() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.updates.requestReports()
}

// Counts returns how many agents are connected, and how many of them have acknowledged the last bundle and CRLs.
func (h *Hub) Counts() (agents, acknowledged int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		if h.updates.current != nil && !h.updates.awaits(s) {
			acknowledged++
		}
	}
	return len(h.streams), acknowledged
}

// Wait blocks until every connected agent has acknowledged or rejected the latest bundle and CRLs, or ctx is canceled.
// It then returns Counts.
func (h *Hub) Wait(ctx context.Context) (agents, acknowledged int) {
	ticker := time.Tick(20 * time.Millisecond)
	for ctx.Err() == nil && !h.answered() {
		clock.Await(ctx, ticker)
	}
	return h.Counts() // after the wait, to include the last acknowledgements
}

// answered reports whether each agent has acknowledged or rejected the latest roots and CRLs.
func (h *Hub) answered() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		if !h.updates.answeredBy(s) {
			return false
		}
	}
	return true
}
