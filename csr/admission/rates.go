package admission

import (
	"fmt"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	maxLimiters = 20_000    // identities or nodes with a token bucket
	maxRetry    = time.Hour // the longest retry hint
)

// Rate is a token bucket. The zero value sets no limit.
type Rate struct {
	PerSecond float64
	Burst     int // 0 = PerSecond, at least 1
}

func (r Rate) limiter() *rate.Limiter {
	burst := r.Burst
	if burst <= 0 {
		burst = max(1, int(r.PerSecond))
	}
	return rate.NewLimiter(rate.Limit(r.PerSecond), burst)
}

// limited takes a token, or returns why not. If spare is set, half of the burst must remain.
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

// limiters is a bounded set of token buckets by name.
type limiters struct {
	rate Rate
	mu   sync.Mutex // guards all
	all  map[string]*rate.Limiter
}

func (l *limiters) get(name string) *rate.Limiter {
	if l.rate.PerSecond <= 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if x := l.all[name]; x != nil {
		return x
	}
	if l.all == nil || len(l.all) >= maxLimiters {
		l.sweep()
	}
	x := l.rate.limiter()
	l.all[name] = x
	return x
}

// sweep removes full buckets, which are equivalent to new ones. If that is not enough, it removes all.
func (l *limiters) sweep() {
	kept := map[string]*rate.Limiter{}
	for name, x := range l.all {
		if x.Tokens() < float64(x.Burst()) {
			kept[name] = x
		}
	}
	if len(kept) >= maxLimiters {
		clear(kept)
	}
	l.all = kept
}
