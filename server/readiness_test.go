package server

import (
	"errors"
	"testing"
	"time"
)

// TestReasonsInTheLog checks when the reason for not being ready is logged: not during startup, then only when it
// changes, and at most once per reasonInterval.
func TestReasonsInTheLog(t *testing.T) {
	begin := time.Unix(0, 0)
	why := reasons{next: begin.Add(reasonInterval)}
	for _, step := range []struct {
		after  time.Duration
		reason string
		said   bool
	}{
		{0, "no keys", false}, {9 * time.Second, "no keys", false}, {10 * time.Second, "no keys", true}, {11 * time.Second, "no keys", false},
		{12 * time.Second, "no pods", false}, {20 * time.Second, "no pods", true}, {time.Hour, "no pods", false}, {time.Hour, "no keys", true},
	} {
		err := errors.New(step.reason)
		now := begin.Add(step.after)
		if got := why.due(err, now); got != step.said {
			t.Errorf("%s after %s: said %t", step.reason, step.after, got)
		} else if got {
			why.logged(err, now)
		}
	}
}
