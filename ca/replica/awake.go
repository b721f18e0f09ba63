package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
)

// A process that was suspended may have missed changes: it may have been declared dead, and its root removed from every
// bundle. It therefore checks the store before it signs again. An unreachable store does not block signing.

const (
	pulseEvery = time.Second
	// doze is the longest suspension that needs no check of the store.
	doze = 30 * time.Second
)

// ErrWoken means that this process was suspended and has not checked the store since.
var ErrWoken = errors.New("this server was suspended and has not checked the store for changes yet")

// keepPulse records that the process is running, until ctx is canceled.
func (h *Replica) keepPulse(ctx context.Context) {
	task.Loop{Every: pulseEvery}.Run(ctx, task.Do(func() { h.pulse(time.Now()) }))
}

// pulse records that the process runs now. A gap of more than doze since the last pulse means that it was suspended.
func (h *Replica) pulse(now time.Time) {
	at := now.UnixNano()
	if last := h.lastRun.Load(); last != 0 && at-last > int64(doze) {
		h.woke.Store(at) // before lastRun, so that awake cannot succeed in between
		h.config.Logger.Warn("this process was suspended; signing is paused until it has checked the store",
			"since", time.Unix(0, last).UTC())
		h.Wake()
	}
	h.lastRun.Store(at)
}

// clearSuspension lets signing resume if a store call that started at begun came after the suspension, whatever its
// result. It also does so if the clock was set back to before the process resumed.
func (h *Replica) clearSuspension(begun time.Time) {
	if woke := h.woke.Load(); woke != 0 && (begun.UnixNano() >= woke || time.Now().UnixNano() < woke) {
		h.woke.CompareAndSwap(woke, 0)
	}
}

// awake returns an error if this process's clock is wrong, or it may have been suspended since it last checked the
// store. It uses the wall clock, because the monotonic clock may have stopped too.
func (h *Replica) awake(now time.Time) error {
	if err := h.Clock().MaySign(); err != nil {
		return err
	}
	last := h.lastRun.Load()
	if last == 0 || (h.woke.Load() == 0 && now.UnixNano()-last <= int64(doze)) {
		return nil
	}
	return fmt.Errorf("%w; it last ran at about %s", ErrWoken, text.Time(time.Unix(0, last)))
}

// UseClock makes the replica neither lead nor sign while the monitor objects. Call it before Run.
func (h *Replica) UseClock(m *clock.Monitor) { h.clock = m }

// Clock returns the monitor of UseClock, or nil, which trusts the clock.
func (h *Replica) Clock() *clock.Monitor { return h.clock }
