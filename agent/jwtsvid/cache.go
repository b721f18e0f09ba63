package jwtsvid

import (
	"container/list"
	"crypto/x509"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/chancery-project/chancery/trust"
)

const (
	maxBytes         = 16 << 20
	maxIdentityBytes = 4 << 20 // about 5,000 typical tokens
	entryOverhead    = 320     // bytes of an entry besides its strings
	// maxCalls limits concurrent calls to servers. It is well below the 250 that one connection carries, which leaves
	// room for the renewal of certificates.
	maxCalls      = 128
	sweepInterval = time.Minute
)

// Cache holds the tokens of all identities of an agent. When it is full, the identity that uses the most loses its
// least recently used token, so one workload cannot evict those of the others.
type Cache struct {
	calls       chan struct{} // a semaphore
	fetches     *prometheus.CounterVec
	validations *prometheus.CounterVec
	latency     prometheus.Histogram

	mu      sync.Mutex // guards the rest, and the tokens and calls of each Source
	limit   int
	bytes   int
	holders map[*tokens]struct{} // those that are not empty
	swept   time.Time
}

// tokens holds the tokens of one identity.
type tokens struct {
	byKey map[string]*list.Element
	order list.List // of *entry, most recently used first
	bytes int
}

// entry is one token. Only renewAt changes, under Cache.mu.
type entry struct {
	key              string
	token, keyID     string
	subject          trust.ID
	leaf             *x509.Certificate // the identity's X.509-SVID when the token was requested
	issued           time.Time         // the claim iat
	renewAt, expires time.Time
	received         time.Time // from time.Now; see clock.Jump
}

func (e *entry) size() int { return len(e.key) + len(e.token) + entryOverhead }

// NewCache returns an empty cache and registers its metrics. The registerer may be nil.
func NewCache(reg prometheus.Registerer) *Cache {
	f := promauto.With(reg)
	c := &Cache{
		calls: make(chan struct{}, maxCalls), limit: maxBytes, holders: map[*tokens]struct{}{},
		fetches: f.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_agent_jwt_svids_total",
			Help: "JWT-SVIDs that workloads requested, by result (signed, cached, stale, denied, error). A stale " +
				"token is valid, but was due for renewal.",
		}, []string{"result"}),
		validations: f.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_agent_jwt_validations_total",
			Help: "JWT-SVIDs validated for workloads, by result (ok, malformed, algorithm, header, subject, " +
				"trust_domain, key, signature, expiry, expired, not_yet_valid, audience, revoked).",
		}, []string{"result"}),
		latency: f.NewHistogram(prometheus.HistogramOpts{
			Name:    "chancery_agent_jwt_sign_seconds",
			Help:    "Duration of successful requests to a server for a JWT-SVID.",
			Buckets: prometheus.ExponentialBuckets(0.001, 3, 9),
		}),
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_agent_jwt_cache_bytes", Help: "Size of the cached JWT-SVIDs.",
	}, func() float64 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.sweep(time.Now())
		return float64(c.bytes)
	})
	return c
}

// The methods below require mu.

func (t *tokens) get(key string) *entry {
	el := t.byKey[key]
	if el == nil {
		return nil
	}
	t.order.MoveToFront(el)
	return el.Value.(*entry)
}

// put stores a token, and evicts others until the identity and the whole cache are within their limits.
func (c *Cache) put(t *tokens, e *entry) {
	c.sweep(time.Now())
	c.remove(t, t.byKey[e.key])
	if t.byKey == nil {
		t.byKey = map[string]*list.Element{}
		c.holders[t] = struct{}{}
	}
	t.byKey[e.key] = t.order.PushFront(e)
	t.bytes += e.size()
	c.bytes += e.size()
	for t.bytes > maxIdentityBytes {
		c.remove(t, t.order.Back())
	}
	for c.bytes > c.limit {
		largest := t
		for other := range c.holders {
			if other.bytes > largest.bytes {
				largest = other
			}
		}
		c.remove(largest, largest.order.Back())
	}
}

// remove drops a token. el may be nil.
func (c *Cache) remove(t *tokens, el *list.Element) {
	if el == nil {
		return
	}
	e := t.order.Remove(el).(*entry)
	delete(t.byKey, e.key)
	t.bytes -= e.size()
	c.bytes -= e.size()
	if t.order.Len() == 0 {
		t.byKey = nil
		delete(c.holders, t)
	}
}

func (c *Cache) clear(t *tokens) {
	for t.order.Len() > 0 {
		c.remove(t, t.order.Back())
	}
}

// sweep drops expired tokens, at most once in sweepInterval.
func (c *Cache) sweep(now time.Time) {
	if now.Sub(c.swept) < sweepInterval {
		return
	}
	c.swept = now
	for t := range c.holders {
		for _, el := range t.byKey {
			if !now.Before(el.Value.(*entry).expires) {
				c.remove(t, el)
			}
		}
	}
}
