package statusrecord

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

// pausing is a store whose reader is paused once, after it has got the records.
type pausing struct {
	*shop
	pause func()
}

func (s *pausing) StatusRecords(ctx context.Context) (map[string][]byte, error) {
	all, err := s.shop.StatusRecords(ctx)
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

// The first read after a jump cannot tell the age of a changed record by this clock. The other replica must keep its
// vote, or the replica with the wrong clock would be alone, and lead until the next heartbeat.
func TestAJumpTakesNoVoteFromAReplicaThatHasJustWritten(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		own, other time.Duration
		want       error
	}{
		"the clock jumps forward":   {own: 8 * day, want: clock.ErrWrong},
		"the clock jumps back":      {own: -8 * day, want: clock.ErrWrong},
		"the machine was suspended": {own: 8 * day, other: 8 * day},
	} {
		t.Run(name, func(t *testing.T) {
			inYard(t, func(y *yard) {
				own, other := clocktest.New(y.t), clocktest.New(y.t)
				a, b := y.open("a"), y.open("b")
				own.Do(func() { a.config.Clock = clock.NewMonitor() })
				read := func() { own.Do(func() { must(0, a.Read(y.ctx)) }) }
				beat := func() { other.Do(func() { must(0, b.write(y.ctx, true)) }) }
				for heartbeat := range 5 {
					if heartbeat == 2 {
						own.Set(c.own)
						other.Set(c.other)
					}
					beat()
					for range HeartbeatInterval/readEvery + 1 { // a heartbeat may be read late
						read()
						time.Sleep(readEvery)
						own.Do(func() {
							if err := a.config.Clock.MayLead(); heartbeat >= 2 && !errors.Is(err, c.want) {
								y.t.Errorf("after heartbeat %d: got %v, want %v", heartbeat, err, c.want)
							}
						})
					}
				}
			})
		})
	}
}
