package hub

import (
	"context"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// Rate limit for reading an agent's messages. Excess messages wait in the transport.
const (
	messageRate  = 5
	messageBurst = 50
)

// receiver reads the requests of one stream.
type receiver struct {
	hub       *Hub
	stream    *stream
	transport grpc.ServerStream
	consumers *evidence.Stream // passes the reports about consumers to the ledger
	cancel    context.CancelCauseFunc

	reports, amendments *rate.Limiter // for full requests, and for amendments
	pace                *rate.Limiter // the one for the last message; the next read waits for it
	admitted            bool          // the first request has passed Refusals.admit
	seenMark            uint64        // the highest version of this stream's marks that was checked
	journaled           uint64        // the last ConsumersState.unrecorded that was answered
	unknown             []string      // the trust domains with unknown authorities in the last request
}

// startReceiving handles the agent's requests until the stream closes, at the latest after Serve returns.
func startReceiving(h *Hub, s *stream, g grpc.ServerStream, cancel context.CancelCauseFunc) {
	r := &receiver{
		hub: h, stream: s, transport: g, consumers: h.config.Ledger.Recorder.Open(s.id, s.remote), cancel: cancel,
		reports:    rate.NewLimiter(messageRate, messageBurst),
		amendments: rate.NewLimiter(amendmentRate, AmendmentBurst),
	}
	r.pace = r.reports
	r.consumers.InPod([]byte(s.pod))
	r.consumers.From(s.origin)
	r.run()
}

// run handles one request, and leaves the next to a new goroutine. Handling a request grows the stack, which would stay
// twice as large as a goroutine needs to wait for the next one.
func (r *receiver) run() {
	if err := r.receive(); err != nil {
		r.cancel(err)
		r.consumers.Close()
		return
	}
	go r.run()
}

// receive waits for one request and applies it. An error closes the stream.
func (r *receiver) receive() error {
	h := r.hub
	s := r.stream
	ctx := r.transport.Context()
	if err := r.pace.Wait(ctx); err != nil {
		return err
	}
	m := new(chanceryv1.SyncRequest)
	if err := r.transport.RecvMsg(m); err != nil {
		return err
	}
	if !r.admitted {
		if err := h.Refusals.admit(s, m); err != nil {
			return err
		}
		r.admitted = true
	}
	if isAmendment(m) {
		return r.amend(m)
	}
	r.pace = r.reports
	if err := h.take(s, m); err != nil {
		return err
	}
	for _, sub := range s.subscribers {
		sub.Subscribe(m)
	}
	r.unknown = h.forwardUnknown(m.GetUnknownAuthorities(), r.unknown)
	if err := r.consumers.Report(m.GetConsumers()); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	// The ledger has the report now. Confirm that to the agent, once for each number.
	if number := m.GetConsumers().GetUnrecorded(); number > r.journaled {
		r.journaled = number
		s.journaled.Store(number)
		h.wake(s)
	}
	// A mark that is ahead of this server may show a rollback. The check may block, so each version is checked once.
	if mark := m.GetDocumentMark(); mark.GetVersion() > r.seenMark && h.isAhead(mark) {
		r.seenMark = mark.GetVersion()
		h.config.History.CheckHighWaterMark(ctx, mark)
	}
	return nil
}

// amend passes an amendment to the extensions. The answer does not wait for resourceInterval.
func (r *receiver) amend(m *chanceryv1.SyncRequest) error {
	surcharge := 0
	for _, x := range r.stream.extensions {
		n, err := x.Amend(m)
		if err != nil {
			return err
		}
		surcharge = max(surcharge, n)
	}
	r.hub.resume(r.stream)
	r.amendments.ReserveN(time.Now(), surcharge)
	r.pace = r.amendments
	return nil
}
