package limits

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// This file shares a limited quantity fairly among callers. The quantity is a pool, and the part that one call or
// connection holds is a lease. "Heavier" means holding more. A pool is used in one of three ways:
//
//   - claim takes a slot at once, if necessary from a heavier caller.
//   - wait takes bytes for a message once they are free.
//   - resize only records what a connection already holds, and crowded tells it to pause.

const (
	// floor is the number of bytes that a caller can hold in a pool whatever the others do.
	floor = 1 << 20
	// stallTime is how long bytes can be held while another caller waits for them.
	stallTime = 5 * time.Second
	// maxWait is how long a message waits for its turn.
	maxWait = 8 * time.Second
	// slotGrace is how long a slot is safe from a newcomer whose owner holds just one slot fewer.
	slotGrace = time.Second
	// recheck is the interval at which a waiter looks for a stalled holder.
	recheck = 100 * time.Millisecond
)

var errBusy = errors.New("too many large messages are in progress; try again later")

// owner is a caller and one of its connections. Callers behind one address are told apart by their connections.
type owner struct {
	caller     string
	connection any
}

// pool shares a quantity, bytes or slots, among callers. When it is full, the caller that holds the most gives way.
type pool struct {
	size int

	mu       sync.Mutex // guards the rest, and the leases
	used     int
	byCaller map[string]int
	leases   map[*lease]struct{}
	waiting  []*lease
}

// lease is a part of a pool.
type lease struct {
	owner
	pool    *pool
	n       int           // its size
	since   time.Time     // when it was granted or last resized
	evict   func()        // makes the holder stop; it must not block
	granted chan struct{} // closed when a waiting lease is granted
}

func newPool(size int) *pool {
	return &pool{size: size, byCaller: map[string]int{}, leases: map[*lease]struct{}{}}
}

// add counts a lease as held. The caller holds mu.
func (p *pool) add(l *lease) {
	l.since = time.Now()
	p.leases[l] = struct{}{}
	p.used += l.n
	p.byCaller[l.caller] += l.n
}

// remove stops counting a lease, if it is held. The caller holds mu.
func (p *pool) remove(l *lease) {
	if _, held := p.leases[l]; !held {
		return
	}
	delete(p.leases, l)
	p.used -= l.n
	collect.AddCount(p.byCaller, l.caller, -l.n)
}

// release returns a lease to its pool, and serves the waiters. It may be called repeatedly, and on nil.
func (l *lease) release() {
	if l == nil {
		return
	}
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	l.pool.remove(l)
	l.pool.grant()
}

// heaviest picks one of the eligible leases: by the heaviest caller, then by that caller's heaviest connection, and
// then the oldest. It returns nil if none is eligible. It also returns what each connection holds. The caller holds mu.
func (p *pool) heaviest(eligible func(*lease) bool) (victim *lease, byOwner map[owner]int) {
	byOwner = map[owner]int{}
	for l := range p.leases {
		byOwner[l.owner] += l.n
	}
	for l := range p.leases {
		if eligible(l) && (victim == nil || cmp.Or(
			cmp.Compare(p.byCaller[l.caller], p.byCaller[victim.caller]),
			cmp.Compare(byOwner[l.owner], byOwner[victim.owner]), victim.since.Compare(l.since)) > 0) {
			victim = l
		}
	}
	return victim, byOwner
}

func anyLease(*lease) bool { return true }

// claim takes a slot without waiting. If none is free, it evicts the lease that heaviest picks, provided that its
// holder has at least two slots more than the newcomer, or one more and has had that slot for slotGrace. Otherwise it
// returns nil.
func (p *pool) claim(o owner, evict func()) *lease {
	l := &lease{owner: o, pool: p, n: 1, evict: evict}
	var victim *lease
	p.mu.Lock()
	if p.used >= p.size {
		var byOwner map[owner]int
		victim, byOwner = p.heaviest(anyLease)
		// Within one caller, compare the connections. Otherwise compare the callers.
		lead := byOwner[victim.owner] - byOwner[o]
		if victim.caller != o.caller {
			lead = p.byCaller[victim.caller] - p.byCaller[o.caller]
		}
		if lead < 1 || (lead == 1 && time.Since(victim.since) < slotGrace) {
			p.mu.Unlock()
			return nil
		}
		p.remove(victim)
	}
	p.add(l)
	p.mu.Unlock()
	if victim != nil {
		victim.evict()
	}
	return l
}

// wait takes n bytes once they are free, and fails with errBusy after maxWait. A caller within its floor never waits. A
// caller gets more than half of the pool only for a single message, and the waiter whose caller holds the least goes
// first. A holder that stalls is evicted in favor of a waiter.
func (p *pool) wait(ctx context.Context, o owner, n int, evict func()) (*lease, error) {
	l := &lease{owner: o, pool: p, n: min(n, p.size), evict: evict}
	p.mu.Lock()
	if p.byCaller[o.caller]+n <= floor || (len(p.waiting) == 0 && p.withinShare(l) && p.used+n <= p.size) {
		p.add(l)
		p.mu.Unlock()
		return l, nil
	}
	l.granted = make(chan struct{})
	p.waiting = append(p.waiting, l)
	p.grant()
	p.mu.Unlock()
	ctx, cancel := context.WithTimeoutCause(ctx, maxWait, errBusy)
	defer cancel()
	for tick := time.Tick(recheck); ; {
		select {
		case <-l.granted:
			return l, nil
		case <-tick:
			p.evictStalled(l)
		case <-ctx.Done():
			p.mu.Lock()
			p.waiting = slices.DeleteFunc(p.waiting, func(w *lease) bool { return w == l })
			p.mu.Unlock()
			l.release() // it may have been granted meanwhile
			return nil, context.Cause(ctx)
		}
	}
}

// withinShare reports whether a lease would be its caller's only one, or keep that caller within half of the pool.
func (p *pool) withinShare(l *lease) bool {
	held := p.byCaller[l.caller]
	return held == 0 || held+l.n <= p.size/2
}

// grant serves the waiters, starting with the one whose caller holds the least. If that one does not fit, it blocks the
// others, because small messages would otherwise starve it. The caller holds mu.
func (p *pool) grant() {
	for len(p.waiting) > 0 {
		next := -1
		for i, l := range p.waiting {
			if p.withinShare(l) && (next < 0 || p.byCaller[l.caller] < p.byCaller[p.waiting[next].caller]) {
				next = i
			}
		}
		if next < 0 || p.used+p.waiting[next].n > p.size {
			return
		}
		l := p.waiting[next]
		p.waiting = slices.Delete(p.waiting, next, next+1)
		p.add(l)
		close(l.granted)
	}
}

// evictStalled evicts leases that are older than stallTime, until the waiter w is served or none is left. If w exceeds
// its caller's share, only that caller's own leases are evicted.
func (p *pool) evictStalled(w *lease) {
	for {
		var victim *lease
		p.mu.Lock()
		if slices.Contains(p.waiting, w) {
			mayEvictOthers := p.withinShare(w)
			victim, _ = p.heaviest(func(l *lease) bool {
				return (mayEvictOthers || l.caller == w.caller) && time.Since(l.since) >= stallTime
			})
		}
		if victim == nil {
			p.mu.Unlock()
			return
		}
		p.remove(victim)
		p.grant()
		p.mu.Unlock()
		victim.evict()
	}
}

// resize sets the size of a lease, whether or not the pool has room.
func (l *lease) resize(n int) {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	l.pool.remove(l)
	l.n = n
	if n > 0 {
		l.pool.add(l)
	}
}

// crowded reports whether the lease's caller must hold back. That is so if it is above its floor, and the amounts that
// all callers hold above their floors add up to more than the pool.
func (l *lease) crowded() bool {
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used <= p.size || p.byCaller[l.caller] <= floor {
		return false
	}
	excess := 0
	for _, held := range p.byCaller {
		excess += max(0, held-floor)
	}
	return excess > p.size
}

// connectionsOf returns the connections of a caller's leases.
func (p *pool) connectionsOf(caller string) (all []any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.leases {
		if l.caller == caller {
			all = append(all, l.connection)
		}
	}
	return all
}

// heaviestOwner returns the heaviest connection of the heaviest caller, or nil.
func (p *pool) heaviestOwner() any {
	p.mu.Lock()
	defer p.mu.Unlock()
	if victim, _ := p.heaviest(anyLease); victim != nil {
		return victim.connection
	}
	return nil
}
