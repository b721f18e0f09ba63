package operator

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
)

// Limits on the calls that read a log at the same time, so that they cannot starve issuance. A call needs a slot while
// it reads, but not while it waits for its client, such as a pager. Viewers cannot take all slots, and one viewer
// cannot take all of the viewers' slots.
const (
	maxReaders       = 4
	maxViewerReaders = 3
	maxOwnReaders    = 2 // calls of one viewer, including those that wait
	// maxOpenReaders bounds all calls, and so the memory of those that wait. A further call aborts the one that has
	// waited longest.
	maxOpenReaders = 16
)

var errPaused = status.Error(codes.Aborted,
	"the output was not read while other commands needed the server's logs; run the command again")

// slots admits the calls that read a log.
type slots struct {
	mu    sync.Mutex // guards the rest, and the readers
	open  []*reader
	freed notify.Signal
}

// reader is a call that reads a log.
type reader struct {
	slots  *slots
	ctx    context.Context
	viewer string    // the name of a viewer or a scoped admin; empty for an admin
	paused time.Time // since when it waits for its client; zero while it has a slot
}

// take reserves a slot for the caller, or returns a gRPC error.
func (s *slots) take(ctx context.Context) (*reader, error) {
	r := &reader{slots: s, ctx: ctx}
	if c, _ := access.CallerOf(ctx); c.Role == roles.Viewer || c.Role == roles.Scoped {
		r.viewer = c.Name
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	own := collect.Count(s.open, func(o *reader) bool { return r.viewer != "" && o.viewer == r.viewer })
	if own >= maxOwnReaders || !s.hasRoom(r) {
		return nil, status.Errorf(codes.Unavailable,
			"the server is already reading its logs for %d commands; retry later", len(s.open))
	}
	if len(s.open) >= maxOpenReaders {
		waiting := slices.DeleteFunc(slices.Clone(s.open), (*reader).working)
		longest := slices.MinFunc(waiting, func(a, b *reader) int { return a.paused.Compare(b.paused) })
		s.remove(longest)
		limits.Abort(longest.ctx, errPaused)
	}
	s.open = append(s.open, r)
	return r, nil
}

// working reports whether the call has a slot.
func (r *reader) working() bool { return r.paused.IsZero() }

// hasRoom reports whether a slot is free for r. The caller holds mu.
func (s *slots) hasRoom(r *reader) bool {
	viewers := collect.Count(s.open, func(o *reader) bool { return o.working() && o.viewer != "" })
	return collect.Count(s.open, (*reader).working) < maxReaders && (r.viewer == "" || viewers < maxViewerReaders)
}

// remove drops a call, and wakes those that wait for a slot. The caller holds mu.
func (s *slots) remove(r *reader) {
	s.open = slices.DeleteFunc(s.open, func(o *reader) bool { return o == r })
	s.freed.Notify()
}

func (r *reader) release() {
	r.slots.mu.Lock()
	defer r.slots.mu.Unlock()
	r.slots.remove(r)
}

// send gives up the slot while a function writes to the client, and then waits for another.
func (r *reader) send(write func() error) error {
	s := r.slots
	s.mu.Lock()
	r.paused = time.Now()
	s.freed.Notify()
	s.mu.Unlock()
	if err := write(); err != nil {
		return err
	}
	for {
		s.mu.Lock()
		if s.hasRoom(r) {
			r.paused = time.Time{}
			s.mu.Unlock()
			return nil
		}
		freed := s.freed.Next()
		s.mu.Unlock()
		if !clock.Await(r.ctx, freed) {
			return status.FromContextError(r.ctx.Err()).Err()
		}
	}
}
