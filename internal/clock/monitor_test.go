package clock

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

// withClock runs f in simulated time, with a wall clock that it can set.
func withClock(t *testing.T, f func(*testing.T, *clocktest.Clock)) {
	synctest.Test(t, func(t *testing.T) {
		c := clocktest.New(t)
		c.Do(func() { f(t, c) })
	})
}

func run(m *Monitor, d time.Duration) {
	for range d / time.Minute {
		m.Tick()
		time.Sleep(time.Minute)
	}
	m.Tick()
}

func TestVote(t *testing.T) {
	const h = time.Hour
	type offsets = map[string]time.Duration
	for name, c := range map[string]struct {
		witnesses offsets
		jump      time.Duration // of the own clock, after the readings
		want      error
		doubt     time.Duration
	}{
		"alone":                      {},
		"within the tolerance":       {witnesses: offsets{Store: 50 * time.Second, "b": -50 * time.Second}},
		"alone, jumped":              {jump: h, doubt: h},
		"alone, set back":            {jump: -h},
		"outvoted":                   {witnesses: offsets{Store: -h, "b": -h}, want: ErrWrong, doubt: h},
		"outvoted, behind":           {witnesses: offsets{Store: h, "b": h}, want: ErrWrong},
		"jumped since the readings":  {witnesses: offsets{Store: 0, "b": 0}, jump: h, want: ErrWrong, doubt: h},
		"another replica is wrong":   {witnesses: offsets{Store: 0, "b": -h}},
		"the store is wrong":         {witnesses: offsets{Store: -h, "b": 0}, doubt: h},
		"a tie with the store":       {witnesses: offsets{Store: -h}, want: ErrDisputed, doubt: h},
		"a tie after an own jump":    {witnesses: offsets{"b": 0}, jump: -h, want: ErrWrong},
		"three different times":      {witnesses: offsets{Store: h, "b": -h}, want: ErrDisputed, doubt: h},
		"a jump that others confirm": {witnesses: offsets{Store: h}, jump: h},
	} {
		t.Run(name, func(t *testing.T) {
			withClock(t, func(t *testing.T, own *clocktest.Clock) {
				m := NewMonitor()
				for witness, offset := range c.witnesses {
					m.Heard(witness, time.Now().Round(0).Add(offset))
				}
				time.Sleep(time.Minute)
				own.Set(c.jump)
				if err := m.MayLead(); !errors.Is(err, c.want) || (m.MaySign() != nil) != (c.want == ErrWrong) {
					t.Errorf("leading: %v; signing: %v; want %v", err, m.MaySign(), c.want)
				}
				if now := time.Now(); now.Sub(m.Earliest(now)) != c.doubt {
					t.Errorf("the doubt is %+v; want %s", m.Doubt(), c.doubt)
				}
				if time.Sleep(witnessLifetime); m.MayLead() != nil {
					t.Errorf("silent witnesses still vote: %v", m.MayLead())
				}
			})
		})
	}
}

func TestDoubtEnds(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct{ downtime, jump, wait time.Duration }{
		"a restart":                    {downtime: time.Minute},
		"a short outage":               {downtime: 10 * time.Minute, wait: 10 * time.Minute},
		"a long outage":                {downtime: year, wait: maxGapWait},
		"a short suspension":           {jump: 10 * time.Minute, wait: 10 * time.Minute},
		"a long suspension":            {jump: year, wait: maxJumpWait},
		"a boot with a clock in reset": {downtime: time.Minute - year, jump: year},
	} {
		t.Run(name, func(t *testing.T) {
			withClock(t, func(t *testing.T, own *clocktest.Clock) {
				m := NewMonitor()
				m.Resume(time.Now().Round(0).Add(-c.downtime))
				own.Set(c.jump)
				if c.wait > 0 {
					if run(m, c.wait-time.Minute); m.Doubt().Ahead == 0 {
						t.Error("the clock is trusted too early")
					}
					run(m, time.Minute)
				}
				if d := m.Doubt(); d.Ahead != 0 {
					t.Errorf("after %s: %+v", c.wait, d)
				}
			})
		})
	}
}

func TestRecordOfUnknownAgeVotesOnlyIfItIsRecent(t *testing.T) {
	for age, want := range map[time.Duration]error{
		30 * time.Second: nil, time.Hour + 30*time.Second: ErrWrong, 30 * time.Minute: ErrDisputed,
		-time.Hour: ErrDisputed,
	} {
		m := NewMonitor()
		m.Heard(Store, time.Now().Round(0).Add(-time.Hour))
		if m.Found("b", time.Now().Round(0).Add(-age)); !errors.Is(m.MayLead(), want) {
			t.Errorf("a record of %s ago: %v; want %v", age, m.MayLead(), want)
		}
	}
}

// A replica that stopped while this machine was suspended must not outvote a clock that is right.
func TestRecordThatFitsNoClockEndsAVote(t *testing.T) {
	withClock(t, func(t *testing.T, own *clocktest.Clock) {
		m := NewMonitor()
		before := time.Now().Round(0)
		m.Heard("b", before)
		own.Set(2 * time.Hour)
		m.Found("b", before.Add(time.Hour))
		if err := m.MayLead(); err != nil {
			t.Error(err)
		}
	})
}

func TestRebaseKeepsTheAge(t *testing.T) {
	withClock(t, func(t *testing.T, own *clocktest.Clock) {
		then := time.Now()
		time.Sleep(time.Minute)
		own.Set(-time.Hour)
		if age := time.Now().UTC().Sub(Rebase(then).UTC()); age != time.Minute {
			t.Errorf("the age is %s", age)
		}
	})
}

func TestAtFollowsTheWallClock(t *testing.T) {
	withClock(t, func(t *testing.T, own *clocktest.Clock) {
		var calls atomic.Int32
		at := time.Now().Add(time.Hour)
		defer At(at, func() { calls.Add(1) })()
		At(at, func() { t.Error("a stopped timer fired") })()
		own.Set(-time.Hour)
		if time.Sleep(90 * time.Minute); calls.Load() != 0 {
			t.Error("it fired although the clock was set back")
		}
		own.Set(time.Hour)
		if time.Sleep(2 * checkEvery); calls.Load() != 1 {
			t.Errorf("it fired %d times after the clock was set forward", calls.Load())
		}
	})
}
