package satoken

import (
	"context"
	"crypto/sha256"
	"maps"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/task"
)

const (
	maxCacheEntries = 10_000
	maxCacheAge     = 60 * time.Second
)

// digest is the SHA-256 of a token. The cache holds digests, so that a memory dump reveals no tokens.
type digest = [sha256.Size]byte

// tokenCache caches successful verifications. When it is full, it evicts the entry of a small random sample that
// expires first. An attacker needs valid tokens to evict others, and gains nothing by it.
type tokenCache struct {
	limit int
	mu    sync.Mutex // guards m
	m     map[digest]*verifiedToken
}

func newTokenCache(limit int) *tokenCache {
	return &tokenCache{limit: limit, m: map[digest]*verifiedToken{}}
}

// get returns a cached token, or nil if there is none, its entry has expired, or its key has left the key set.
func (c *tokenCache) get(d *digest, now time.Time) *verifiedToken {
	c.mu.Lock()
	defer c.mu.Unlock()
	v := c.m[*d]
	if v == nil {
		return nil
	}
	if !now.Before(v.cacheUntil) || (v.key != nil && v.key.retired.Load()) {
		delete(c.m, *d)
		return nil
	}
	return v
}

func (c *tokenCache) put(d *digest, v *verifiedToken) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.m[*d]; !ok && len(c.m) >= c.limit {
		c.evict()
	}
	c.m[*d] = v
}

// sweep drops expired entries once a minute until ctx is canceled, to free the memory of a burst of callers.
func (c *tokenCache) sweep(ctx context.Context) {
	_ = task.Loop{Every: maxCacheAge, Delayed: true}.Run(ctx, task.Do(func() {
		now := time.Now()
		c.mu.Lock()
		defer c.mu.Unlock()
		maps.DeleteFunc(c.m, func(_ digest, v *verifiedToken) bool { return !now.Before(v.cacheUntil) })
	}))
}

// evict drops the first to expire of up to 8 entries. Map iteration starts at a random position.
func (c *tokenCache) evict() {
	var first digest
	var until time.Time
	n := 0
	for d, v := range c.m {
		if n == 0 || v.cacheUntil.Before(until) {
			first = d
			until = v.cacheUntil
		}
		n++
		if n == 8 {
			break
		}
	}
	delete(c.m, first)
}
