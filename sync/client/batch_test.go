package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/rpc"
)

func TestExpectedRenewalsAreOneCallAndDelayNoNewPod(t *testing.T) {
	for _, tc := range []struct {
		expected, renewals int
		calls              int32
		took               time.Duration
	}{{100, 100, 1, 100 * time.Millisecond}, {110, 110, 2, 110 * time.Millisecond}, {30, 29, 1, gatherTime}} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int32 // each reads the token once
			noToken := errors.New("no token")
			c := New(Config{Token: func(context.Context) (string, error) { calls.Add(1); return "", noToken }})
			issue := func(replaces time.Time) {
				_, _, err := c.Batches.issue(t.Context(), &chanceryv1.CertificateRequest{ReplacesUntil: rpc.Timestamp(replaces)})
				if !errors.Is(err, noToken) {
					t.Errorf("got %v", err)
				}
			}
			start := time.Now()
			c.Batches.ExpectRenewals(tc.expected)
			if issue(time.Time{}); time.Since(start) > 0 || calls.Swap(0) != 1 {
				t.Errorf("a new pod waited for %s", time.Since(start))
			}
			var all sync.WaitGroup
			for range tc.renewals {
				time.Sleep(time.Millisecond)
				all.Go(func() { issue(start.Add(time.Hour)) })
			}
			if all.Wait(); calls.Load() != tc.calls || time.Since(start) != tc.took {
				t.Errorf("%+v: %d calls in %s", tc, calls.Load(), time.Since(start))
			}
		})
	}
}
