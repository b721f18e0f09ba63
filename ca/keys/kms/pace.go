package kms

import (
	"context"
	"errors"
	"math"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
)

// All replicas draw on one quota, and so may other programs. Each replica therefore signs at no more than its share of
// a budget. When the service throttles it anyway, it drops below the rate that it achieved, and then speeds up slowly.

const (
	// timeout is how long a signature waits for its turn.
	timeout = 5 * time.Second
	// slowDown multiplies the achieved rate after a refusal, and speedUp the rate in each second without one.
	slowDown, speedUp = 0.7, 1.05
	// throttledFor is how long a refusal is remembered.
	throttledFor = 5 * time.Minute
)

// pacer spaces the signatures of one replica.
type pacer struct {
	mu       sync.Mutex
	budget   float64 // signatures per second, for all replicas together
	replicas func() int
	limiter  *rate.Limiter
	signed   []time.Time // in the last second
	refused  time.Time   // when the pacer last slowed down
	gaveUp   time.Time   // when a signature last found no turn
	slowed   float64     // the rate to which it slowed down then
}

func newPacer(budget float64) *pacer {
	return &pacer{budget: budget, replicas: func() int { return 1 }, limiter: rate.NewLimiter(rate.Limit(budget), 1)}
}

// lower reduces the budget for a type of key that costs more.
func (p *pacer) lower(budget float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.budget = min(p.budget, budget)
}

// do calls sign in its turn, and again if the service throttles it.
func (p *pacer) do(sign func() error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for p.adjust().Wait(ctx) == nil {
		err := sign()
		p.record(err)
		if !errors.Is(err, keys.ErrThrottled) {
			return err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.gaveUp = time.Now()
	return keys.ErrThrottled
}

// adjust returns the limiter with the current limit.
func (p *pacer) adjust() *rate.Limiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	limit := p.limit()
	p.limiter.SetLimit(rate.Limit(limit))
	p.limiter.SetBurst(1 + int(limit/10))
	return p.limiter
}

// limit returns the allowed signatures per second: this replica's share of the budget, or less while it recovers from a
// refusal. The caller holds mu.
func (p *pacer) limit() float64 {
	share := p.budget / float64(max(p.replicas(), 1))
	if !p.recentlyRefused() {
		return share
	}
	return min(share, p.slowed*math.Pow(speedUp, time.Since(p.refused).Seconds()))
}

func (p *pacer) recentlyRefused() bool {
	return !p.refused.IsZero() && time.Since(p.refused).Abs() < throttledFor
}

// record notes the outcome of a call, and slows down if the service has throttled it.
func (p *pacer) record(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for len(p.signed) > 0 && now.Sub(p.signed[0]) > time.Second {
		p.signed = p.signed[1:]
	}
	switch {
	case err == nil:
		p.signed = append(p.signed, now)
	case errors.Is(err, keys.ErrThrottled) && now.Sub(p.refused).Abs() >= time.Second: // one burst counts once
		// An idle server has achieved little, which says little about the quota.
		achieved := max(float64(len(p.signed)), p.limit()/4)
		p.slowed = max(1, slowDown*min(achieved, p.limit()))
		p.refused = now // set last, because limit reads it
	}
}

// ShareQuota divides the budget among a number of replicas, which may change.
func (s *Store) ShareQuota(replicas func() int) {
	s.pacer.mu.Lock()
	defer s.pacer.mu.Unlock()
	s.pacer.replicas = replicas
}

// Rate returns the signatures per second that this replica can count on, and whether the service or the budget has
// lately refused one.
func (s *Store) Rate() (perSecond float64, throttled bool) {
	p := s.pacer
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.recentlyRefused() {
		return min(p.slowed, p.limit()), true
	}
	return p.limit(), time.Since(p.gaveUp).Abs() < throttledFor
}

// budget returns the signatures per second for all replicas together: the URI's attribute quota, if it is set. The
// default leaves 40% of the service's default quota to other programs.
func (u *URI) budget(kt ca.KeyType) float64 {
	if n, err := strconv.Atoi(u.attrs["quota"]); err == nil {
		return float64(n)
	}
	quota := 1000.0
	switch {
	case u.attrs["protection-level"] == "hsm":
		quota = 50 // Google's limit is lower, but soft: it refuses requests only under load
	case u.attrs["hsm"] == "true":
		quota = 200
	case u.scheme == "azurekms":
		quota = 400
	}
	if u.scheme == "azurekms" && kt == ca.RSA {
		quota /= 4
	}
	return 0.6 * quota
}
