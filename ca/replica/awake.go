package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	pulseEvery = time.Second
	// doze is the longest suspension that needs no check of the store.
	doze = 30 * time.Second
)

// ErrWoken means that this process was suspended and has not checked the store since.
var ErrWoken = errors.New("this server was suspended and has not checked the store for changes yet")

// suspension notices that the process was suspended.
//
// A process that was suspended may have missed changes: it may have been declared dead, and its root removed from every
// bundle. It therefore checks the store before it signs again. An unreachable store does not block signing.
type suspension struct {
	logger *slog.Logger
	wake   chan<- struct{} // makes the replica check the store

	lastRun atomic.Int64 // when this process last ran, in Unix nanoseconds
	woke    atomic.Int64 // when it resumed, until it checks the store; otherwise 0
}

// keepPulse records that the process is running, until ctx is canceled.
func (s *suspension) keepPulse(ctx context.Context) {
	task.Loop{Every: pulseEvery}.Run(ctx, task.Do(func() { s.pulse(time.Now()) }))
}

// pulse records that the process runs now. A gap of more than doze since the last pulse means that it was suspended.
func (s *suspension) pulse(now time.Time) {
	at := now.UnixNano()
	if last := s.lastRun.Load(); last != 0 && at-last > int64(doze) {
		s.woke.Store(at) // before lastRun, so that check cannot succeed in between
		s.logger.Warn("this process was suspended; signing is paused until it has checked the store",
			"since", time.Unix(0, last).UTC())
		notify.Wake(s.wake)
	}
	s.lastRun.Store(at)
}

// clear lets signing resume if a store call that started at begun came after the suspension, whatever its
// result. It also does so if the clock was set back to before the process resumed.
func (s *suspension) clear(begun time.Time) {
	if woke := s.woke.Load(); woke != 0 && (begun.UnixNano() >= woke || time.Now().UnixNano() < woke) {
		s.woke.CompareAndSwap(woke, 0)
	}
}

// check returns an error if this process may have been suspended since it last checked the store.
// It uses the wall clock, because the monotonic clock may have stopped too.
func (s *suspension) check(now time.Time) error {
	last := s.lastRun.Load()
	if last == 0 || (s.woke.Load() == 0 && now.UnixNano()-last <= int64(doze)) {
		return nil
	}
	return fmt.Errorf("%w; it last ran at about %s", ErrWoken, text.Time(time.Unix(0, last)))
}
