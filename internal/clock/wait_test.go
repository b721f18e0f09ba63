package clock

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitsEndWithTheirContext(t *testing.T) {
	const interval, work, timeout = 10 * time.Second, 2 * time.Second, 33 * time.Second
	for name, c := range map[string]struct {
		loop func(context.Context, func())
		want []float64 // the seconds at which the work starts
	}{
		"Sleep": {func(ctx context.Context, f func()) {
			for Sleep(ctx, interval) {
				f()
			}
		}, []float64{10, 22}},
		"Ticks": {func(ctx context.Context, f func()) {
			for range Ticks(ctx, interval) {
				f()
			}
		}, []float64{10, 20, 30}},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			start := time.Now()
			var got []float64
			c.loop(ctx, func() {
				got = append(got, time.Since(start).Seconds())
				time.Sleep(work)
			})
			if !slices.Equal(got, c.want) || time.Since(start) != timeout {
				t.Errorf("%s ran at %v until %s; want %v until %s", name, got, time.Since(start), c.want, timeout)
			}
		})
	}
}
