package process

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// failure records that a test would have failed.
type failure struct {
	testing.TB
	failed bool
}

func (f *failure) Fatalf(string, ...any) { f.failed = true }

func TestWaitsBackOffAndFailAtTheirLimit(t *testing.T) {
	for name, c := range map[string]struct {
		wait        func(testing.TB, time.Duration, string, func() error)
		limit, want time.Duration
	}{
		"short": {Eventually, time.Second, Timeout},
		"long":  {Eventually, 2 * Timeout, 2 * Timeout},
		"exact": {Within, 10 * time.Second, 10 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &failure{TB: t}
			began := time.Now()
			checks := 0.0
			c.wait(f, c.limit, name, func() error {
				checks++
				return errors.New("not yet")
			})
			if took := time.Since(began); !f.failed || took != c.want {
				t.Errorf("%s: failed is %t after %v, want a failure after %v", name, f.failed, took, c.want)
			}
			if rate := checks / c.want.Seconds(); rate < 4 || rate > 8 {
				t.Errorf("%s: %.1f checks a second", name, rate)
			}
		})
	}
}
