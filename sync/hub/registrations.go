package hub

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	// registrationsInterval is the minimum time between two lists for one agent.
	registrationsInterval = 10 * time.Millisecond
	// catchUpChanges is how many new documents a lagging replica needs to reach any version that existed when a stream
	// opened: one load may already have been in progress.
	catchUpChanges = 2
)

// Machine is the enrolled machine of a stream's caller.
type Machine interface {
	// Registrations returns the machine's registrations, and a channel that is closed when they may have changed. It
	// does not block.
	Registrations() (*chanceryv1.MachineRegistrations, <-chan struct{})
}

// Advancing is implemented by a Machine, or by its source, that does not close the channel of Registrations for every
// new version of the authority document. It lets a new stream notice that the replica has caught up.
type Advancing interface {
	// Advanced returns a channel that is closed when a newer version is in use, or nil.
	Advanced() <-chan struct{}
}

// registrationsType is the resource type for a machine's registrations. Each update has the whole list.
type registrationsType struct {
	logger  *slog.Logger
	wakeNow func(*stream) // schedules a stream's pending resources at once
}

func (registrationsType) check(*chanceryv1.SyncRequest) error { return nil }

func (t registrationsType) open(s *stream, _ func()) Subscriber {
	return &registrationsStream{of: t, stream: s}
}

// registrationsStream sends a machine's agent its registrations.
type registrationsStream struct {
	listStream
	of     registrationsType
	stream *stream
}

func (r *registrationsStream) Subscribe(m *chanceryv1.SyncRequest) {
	if m.GetMachine() {
		r.start(r.watch)
	}
}

// watch sends the list at once, and again when it changes.
//
// An agent that has just connected may have a different list from another replica, of a version that this replica skips
// while it catches up. For example, the agent has version 6, and this replica goes from 5 to 7 with equal lists. So for
// the first catchUpChanges versions, a jump of more than one is sent even if the list is unchanged.
func (r *registrationsStream) watch(ctx context.Context) {
	if r.stream.machine == nil {
		r.send(&chanceryv1.MachineRegistrations{Error: "the caller is not an enrolled machine"})
		return
	}
	var last *chanceryv1.MachineRegistrations
	for changes := 0; ; changes++ {
		var advanced <-chan struct{}
		if m, ok := r.stream.machine.(Advancing); ok && changes < catchUpChanges {
			advanced = m.Advanced()
		}
		list, changed := r.stream.machine.Registrations()
		// The agent may have the list of a version between the two.
		skipped := changes <= catchUpChanges && list.GetVersion() > last.GetVersion()+1
		if last == nil || skipped || !sameRegistrations(list, last) {
			r.send(list)
			clock.Sleep(ctx, registrationsInterval)
		}
		last = list
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-advanced:
		}
	}
}

// sameRegistrations reports whether two lists are equal apart from their versions.
func sameRegistrations(a, b *chanceryv1.MachineRegistrations) bool {
	return a.GetEvicted() == b.GetEvicted() && a.GetError() == b.GetError() && slices.EqualFunc(
		a.GetRegistrations(), b.GetRegistrations(),
		func(a, b *chanceryv1.Registration) bool { return proto.Equal(a, b) })
}

// send queues the list and wakes the stream. It does not wait for resourceInterval, because a workload may be waiting
// for its identity.
func (r *registrationsStream) send(list *chanceryv1.MachineRegistrations) {
	s := r.stream
	data, err := proto.Marshal(&chanceryv1.SyncUpdate{Registrations: list})
	if err != nil {
		r.of.logger.Error("cannot encode a machine's registrations", "spiffe_id", s.id, "reason", err.Error())
		return
	}
	r.set(data)
	r.of.wakeNow(s)
}
