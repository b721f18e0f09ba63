package admission

import (
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/internal/limits"
)

const (
	maxLimiters = 40_000    // identities or nodes with a token bucket; the 20,000 busiest are never forgotten
	maxRetry    = time.Hour // the longest retry hint
)

// Rate is a token bucket. The zero value sets no limit.
type Rate struct {
	PerSecond float64
	Burst     int // 0 = PerSecond, at least 1
}

func (r Rate) burst() int {
	if r.Burst <= 0 {
		return max(1, int(r.PerSecond))
	}
	return r.Burst
}

func (r Rate) limiter() *rate.Limiter { return rate.NewLimiter(rate.Limit(r.PerSecond), r.burst()) }

// perName returns a limit of this rate for each name, or nil if the rate sets no limit.
func (r Rate) perName() *limits.Rate[string] {
	if r.PerSecond <= 0 {
		return nil
	}
	return limits.NewSeparateRate[string](rate.Limit(r.PerSecond), r.burst(), maxLimiters)
}

// limitedByName takes a token from the bucket of one identity or node, as limited does. A nil l sets no limit.
func limitedByName(l *limits.Rate[string], spare bool, what, name string) *Busy {
	if l == nil {
		return nil
	}
	return limited(l.Bucket(name), spare, what, name)
}

// limited takes a token, or returns why not. If spare is set, half of the burst must remain. what and name describe the
// bucket in the error, such as "node " and the node's name.
func limited(l *rate.Limiter, spare bool, what, name string) *Busy {
	if l == nil {
		return nil
	}
	need := 1.0
	if spare {
		need += float64(l.Burst() / 2)
	}
	if (!spare || l.Tokens() >= need) && l.Allow() {
		return nil
	}
	// Reserve and Cancel would not return the token once another call has reserved one, so a flood of rejected requests
	// would drain the bucket without bound.
	seconds := (need - l.Tokens()) / float64(l.Limit())
	wait := time.Duration(min(seconds, maxRetry.Seconds()) * float64(time.Second))
	return &Busy{fmt.Sprintf("rate limit exceeded for %s%s (%v per second)",
		what, name, float64(l.Limit())), max(wait, time.Millisecond)}
}
