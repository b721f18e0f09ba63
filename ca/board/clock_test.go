package board

import (
	"context"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/lib/clock"
)

// pausing is a store whose reader is paused once, after it has got the notes.
type pausing struct {
	*shop
	pause func()
}

func (s *pausing) Notes(ctx context.Context) (map[string][]byte, error) {
	all, err := s.shop.Notes(ctx)
	if pause := s.pause; pause != nil {
		s.pause = nil
		pause()
	}
	return all, err
}

func TestPauseDuringAReadBlamesNoClock(t *testing.T) {
	inYard(t, func(y *yard) {
		a := y.open("a")
		b := y.open("b")
		st := &pausing{shop: y.shop}
		m := clock.NewMonitor()
		a.config.Store = st
		a.config.Clock = m
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		check(b.Write(y.ctx))
		check(a.Read(y.ctx))
		st.pause = func() {
			check(b.write(y.ctx, true)) // its last heartbeat
			time.Sleep(5 * time.Minute)
		}
		for range 2 {
			check(a.Read(y.ctx))
			check(m.MayLead())
		}
	})
}
