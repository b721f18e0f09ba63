package limits

import (
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// maxKeys limits the keys that NewRate tracks separately.
const maxKeys = 4096

// Rate is a rate limit with one token bucket for each key. It is safe for concurrent use. Its constructors differ in
// how they bound the number of buckets.
type Rate[K comparable] struct {
	limit rate.Limit
	burst int
	// admit returns the bucket for a key that has none. The caller holds mu.
	admit func(K) *bucket

	mu   sync.Mutex // guards keys, and the counts in the buckets
	keys map[K]*bucket
}

type bucket struct {
	*rate.Limiter
	refused int // since the last event that was allowed
}

// NewRate allows each key a burst of events, and then one per interval. While 4,096 keys are in use, all further keys
// share one bucket, so a caller who invents keys cannot raise the total rate beyond that.
func NewRate[K comparable](interval time.Duration, burst int) *Rate[K] {
	r := &Rate[K]{limit: rate.Every(interval), burst: burst, keys: map[K]*bucket{}}
	shared := r.newBucket()
	var searched time.Time
	r.admit = func(key K) *bucket {
		if len(r.keys) >= maxKeys && time.Since(searched) >= time.Second {
			searched = time.Now()
			r.forgetFull(searched)
		}
		if len(r.keys) >= maxKeys {
			return shared
		}
		return r.add(key)
	}
	return r
}

// NewSeparateRate is for authenticated keys, of which none may be refused because of another. It tracks at most
// capacity keys. To make room, it forgets the keys that have the most tokens left, and keeps four fifths.
func NewSeparateRate[K comparable](limit rate.Limit, burst, capacity int) *Rate[K] {
	r := &Rate[K]{limit: limit, burst: burst, keys: map[K]*bucket{}}
	r.admit = func(key K) *bucket {
		if len(r.keys) >= capacity {
			r.keepEmptiest(capacity * 4 / 5)
		}
		return r.add(key)
	}
	return r
}

// NewWindowRate allows each key a burst of events in a window, which the key's first event opens. When a window with
// refused events closes, report gets their number; it must not use the Rate. Each key is tracked until its window
// closes, so the keys must come from a bounded set, such as reason codes or authenticated users.
func NewWindowRate[K comparable](window time.Duration, burst int, report func(key K, refused int)) *Rate[K] {
	r := &Rate[K]{limit: 0, burst: burst, keys: map[K]*bucket{}} // the buckets never refill
	r.admit = func(key K) *bucket {
		time.AfterFunc(window, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if refused := r.keys[key].refused; refused > 0 {
				report(key, refused)
			}
			delete(r.keys, key)
		})
		return r.add(key)
	}
	return r
}

// Allow reports whether an event may happen now, and if so how many were refused since the last one.
func (r *Rate[K]) Allow(key K) (refused int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.bucketOf(key)
	if !b.Allow() {
		b.refused++
		return 0, false
	}
	refused, b.refused = b.refused, 0
	return refused, true
}

// Bucket returns a key's token bucket, for a caller that needs more than Allow, such as the time until the next token.
// The caller must not keep the bucket, because the Rate may forget it.
func (r *Rate[K]) Bucket(key K) *rate.Limiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bucketOf(key).Limiter
}

func (r *Rate[K]) bucketOf(key K) *bucket {
	if b := r.keys[key]; b != nil {
		return b
	}
	return r.admit(key)
}

func (r *Rate[K]) newBucket() *bucket { return &bucket{Limiter: rate.NewLimiter(r.limit, r.burst)} }

func (r *Rate[K]) add(key K) *bucket {
	b := r.newBucket()
	r.keys[key] = b
	return b
}

// forgetFull removes the full buckets, which are equivalent to new ones.
func (r *Rate[K]) forgetFull(now time.Time) {
	maps.DeleteFunc(r.keys, func(_ K, b *bucket) bool { return b.TokensAt(now) >= float64(r.burst) })
}

// keepEmptiest removes the full buckets, and then all but the n that have the fewest tokens.
func (r *Rate[K]) keepEmptiest(n int) {
	now := time.Now()
	r.forgetFull(now)
	if len(r.keys) <= n {
		return
	}
	tokens := make([]float64, 0, len(r.keys))
	for _, b := range r.keys {
		tokens = append(tokens, b.TokensAt(now))
	}
	slices.Sort(tokens)
	// Those above the threshold go first. Then as many of those at the threshold go as are still too many.
	maps.DeleteFunc(r.keys, func(_ K, b *bucket) bool { return b.TokensAt(now) > tokens[n] })
	maps.DeleteFunc(r.keys, func(_ K, b *bucket) bool { return len(r.keys) > n && b.TokensAt(now) >= tokens[n] })
}
