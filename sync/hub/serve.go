package hub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// ErrBusy means that there are too many streams.
var ErrBusy = errors.New("too many Sync streams")

// Serve serves one stream until it closes, at the latest shortly after the caller's credential expires.
//
// Keep its frame small, and those of its callers. The collector shrinks the stack of a waiting stream to 8 KiB only if
// its frames, with gRPC's, take less than 3,296 bytes.
func (h *Hub) Serve(c *Caller, g grpc.ServerStream) error {
	s, maxAge := newStream(c)
	defer s.timer.Stop()
	defer maxAge.Stop()
	if err := h.join(s); err != nil {
		return err
	}
	defer h.leave(s)
	ctx, cancel := context.WithCancelCause(g.Context())
	defer cancel(nil)
	h.access.add(s, cancel)
	go startReceiving(h, s, g, cancel)
	for {
		changed, err := h.sendDue(ctx, s, g)
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			if err := context.Cause(ctx); !errors.Is(err, io.EOF) && !errors.Is(err, context.Canceled) {
				return err
			}
			return nil
		case <-h.closing:
			return &moved{"the server is stopping", stopSpread}
		case <-maxAge.C:
			return &moved{"the stream reached its maximum age; reconnect", moveSpread}
		case <-changed:
		case <-s.timer.C:
		case <-s.pods.changed: // it stays closed, so sendDue notices it
		case <-s.pods.timer.C:
			s.pods.refresh()
		}
	}
}

// join adds a stream and opens its subscribers, unless there are too many streams.
func (h *Hub) join(s *stream) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.slots.Available(s.quotaKey) < 1 {
		return ErrBusy
	}
	wake := func() { h.wake(s) }
	for _, t := range h.types {
		s.subscribers = append(s.subscribers, t.open(s, wake))
	}
	h.streams[s] = struct{}{}
	h.slots.Add(s.quotaKey, 1)
	return nil
}

// leave reverses join, and releases what the stream holds of the quotas.
func (h *Hub) leave(s *stream) {
	for _, sub := range s.subscribers {
		sub.Close()
	}
	h.access.remove(s)
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.streams, s)
	h.Reissuer.dequeue(s)
	h.reports.release(s)
	h.slots.Add(s.quotaKey, -1)
}

// sendDue sends messages until none is due or ctx is canceled. It returns a channel that is closed at the next update.
func (h *Hub) sendDue(ctx context.Context, s *stream, g grpc.ServerStream) (<-chan struct{}, error) {
	for {
		s.pods.refreshIfDue()
		n, changed, _ := h.next(s, time.Now())
		if changed != nil || ctx.Err() != nil {
			return changed, nil
		}
		m, err := h.encode(s, n)
		if err != nil {
			return nil, err
		}
		// Everything that was pending is withheld from a revoked caller, so there is nothing to send.
		if len(m.parts) == 0 && s.withheld.Load() {
			continue
		}
		if err := g.SendMsg(m); err != nil {
			return nil, err
		}
	}
}

// next returns what to send on a stream now; see broadcast.next.
func (h *Hub) next(s *stream, now time.Time) (n message, changed <-chan struct{}, again time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.updates.next(s, len(h.streams), now)
}

// encode builds a stream's next message.
func (h *Hub) encode(s *stream, n message) (*encoded, error) {
	m := new(encoded)
	if n.update != nil {
		fields, err := proto.Marshal(&chanceryv1.SyncUpdate{
			Version: n.update.version, Checkpoints: h.config.History.Checkpoints(),
			DocumentMark: h.config.History.HighWaterMark(), Reissue: n.reissue, Protocol: syncwire.Protocol,
		})
		if err != nil {
			return nil, fmt.Errorf("encoding an update: %w", err)
		}
		m.parts = mem.BufferSlice{mem.SliceBuffer(n.update.shared), mem.SliceBuffer(fields)}
	}
	if number := s.journaled.Swap(0); number > 0 {
		fields, _ := proto.Marshal(&chanceryv1.SyncUpdate{Journaled: number}) // only a number
		m.parts = append(m.parts, mem.SliceBuffer(fields))
	}
	if !n.resources {
		m.parts = append(m.parts, s.pods.Parts()...) // the one type that does not wait for resourceInterval
		return m, nil
	}
	revoked := s.revoked()
	if revoked {
		s.withheld.Store(true)
	}
	for _, sub := range s.subscribers {
		var parts mem.BufferSlice
		if revoked {
			parts = sub.PartsForRevoked()
		} else {
			parts = sub.Parts()
		}
		if m.parts == nil {
			m.parts = parts
		} else {
			m.parts = append(m.parts, parts...)
		}
	}
	return m, nil
}

// wake schedules an update with the stream's pending resources.
func (h *Hub) wake(s *stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !s.pending {
		s.pending = true
		s.timer.Reset(max(0, time.Until(s.paused)))
	}
}

// resume lets a stream send its resources without waiting for resourceInterval.
func (h *Hub) resume(s *stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.paused = time.Time{}
	if s.pending {
		s.timer.Reset(0)
	}
}

// wakeNow is wake for resources that do not wait for resourceInterval.
func (h *Hub) wakeNow(s *stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.pending = true
	s.paused = time.Time{}
	s.timer.Reset(0)
}

// take validates a request and records the agent's report. The subscribers get the request afterwards.
func (h *Hub) take(s *stream, m *chanceryv1.SyncRequest) error {
	if err := checkRequest(m, h.types); err != nil {
		return err
	}
	report := reportOf(m)
	list := newServedList(m.GetServed())
	h.mu.Lock()
	defer h.mu.Unlock()
	// The stream may have closed while this request was validated. Its quota is then released already.
	if _, open := h.streams[s]; !open {
		return nil
	}
	h.updates.acknowledge(s, m.GetAcknowledged())
	if m.GetRefused() != "" && s.refused == "" && h.rejected != nil {
		h.rejected.Inc()
	}
	s.report = report
	s.heard = time.Now()
	if !s.reported {
		s.opened = s.heard
	}
	s.reported = true
	h.reports.keepServed(s, m.GetServed(), list)
	h.reports.keepFormer(s, m.GetFormerNames())
	if h.Reissuer.enqueue(s) { // only now is it known what the agent has to replace
		h.Reissuer.grantTurns()
	}
	return nil
}
