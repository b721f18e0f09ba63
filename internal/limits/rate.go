package limits

import (
	"cmp"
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
			r.keepEmptiest(maxKeys) // removes only full buckets
		}
		if len(r.keys) >= maxKeys {
			return shared
		}
		return r.add(key)
	}
	return r
}

// NewSeparateRate is for authenticated keys, of which none may be refused because of another. It tracks at most
// capacity keys. To make room, it forgets the half of them that have the most tokens left.
func NewSeparateRate[K comparable](limit rate.Limit, burst, capacity int) *Rate[K] {
	r := &Rate[K]{limit: limit, burst: burst, keys: map[K]*bucket{}}
	r.admit = func(key K) *bucket {
		if len(r.keys) >= capacity {
			r.keepEmptiest(capacity / 2)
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

// Allow reports whether an event may happen now. If so, it also returns how many of the key's events were refused since
// the last allowed one.
func (r *Rate[K]) Allow(key K) (refused int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.bucketOf(key)
	if !b.Allow() {
		b.refused++
		return 0, false
	}
	refused = b.refused
	b.refused = 0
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

// keepEmptiest keeps at most the n buckets that have the fewest tokens. It keeps no full one.
func (r *Rate[K]) keepEmptiest(n int) {
	type usedKey struct {
		key    K
		tokens float64
	}
	now := time.Now()
	used := make([]usedKey, 0, len(r.keys))
	for key, b := range r.keys {
		if tokens := b.TokensAt(now); tokens < float64(r.burst) {
			used = append(used, usedKey{key, tokens})
		} else {
			delete(r.keys, key) // a full bucket is equivalent to a new one
		}
	}
	if len(used) <= n {
		return
	}
	slices.SortFunc(used, func(a, b usedKey) int { return cmp.Compare(a.tokens, b.tokens) })
	for _, u := range used[n:] {
		delete(r.keys, u.key)
	}
}
