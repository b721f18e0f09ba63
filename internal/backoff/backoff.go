// Package backoff computes the delays between retries.
package backoff

import (
	"errors"
	"time"

	"github.com/chancery-project/chancery/internal/random"
)

// Backoff is an exponential delay. It is not safe for concurrent use, except for Delay.
type Backoff struct {
	Initial time.Duration // the delay after the first failure; each further failure doubles it
	Max     time.Duration // the limit, before jitter
	Jitter  float64       // each delay varies by up to this fraction, in either direction

	failures int
}

// Delay returns the delay after a failure that follows n earlier ones. It is for callers that count failures themselves.
func (b Backoff) Delay(n int) time.Duration {
	d := b.Initial
	for ; n > 0 && d < b.Max; n-- {
		d *= 2
	}
	return Jitter(min(d, b.Max), b.Jitter)
}

// Next counts a failure and returns the delay before the next attempt.
func (b *Backoff) Next() time.Duration {
	b.failures++
	return b.Delay(b.failures - 1)
}

// Reset makes the next delay the initial one.
func (b *Backoff) Reset() { b.failures = 0 }

// Jitter returns a random duration within the given fraction of d.
func Jitter(d time.Duration, fraction float64) time.Duration {
	return d + time.Duration(float64(d)*fraction*(2*random.Float64()-1))
}

// ErrLockout marks a refused credential that a restart of the process must not try again.
var ErrLockout = errors.New("further attempts may cause a lockout")
