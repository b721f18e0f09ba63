package hub

import (
	"bytes"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
)

// A reissue request asks agents to replace the SVIDs of some issuers. The hub sends it to one agent after another, and
// records each agent's turn as a grant. The window is the set of grants whose SVIDs the server has yet to sign. No
// further turn is granted while the window is full. So the pace follows what the server achieves, and no queue forms in
// front of new pods. A grant lapses, and leaves the window, if its agent does not call in time.
const (
	// reissueWindow is the work that may be outstanding, in SVIDs. The last grant may exceed it.
	reissueWindow = 256
	// grantOverhead is the cost of a call, in SVIDs. Each grant counts that much more towards the window.
	grantOverhead = 7
	// leastReissueRate is the rate, in SVIDs per second, at which grants lapse if their agents do not call. Agents that
	// are distant, dead or hostile therefore cannot slow down the others any further.
	leastReissueRate = 600
	// busyHold is how long an agent keeps its grant after the server was too busy for it. It exceeds the agent's pause.
	busyHold = 3 * time.Second
	// rateSlack is how far grants may catch up with the rate limit, because timers fire late.
	rateSlack = 20 * time.Millisecond
)

// Reissuer grants the streams their turns at the current reissue request. Its exported methods are safe for concurrent
// use.
type Reissuer struct {
	// lock guards the rest, and the streams. It is the hub's, because a request starts atomically with its update.
	lock sync.Locker

	rate, admitted float64 // per second: the configured SVIDs, and the requests that the server admits; 0 if unset

	request *chanceryv1.Reissue // nil if there is none
	derived float64             // the rate that spreads all SVIDs over the request's Within
	waiting []*stream           // the queue of streams without a grant
	granted map[string]*grant   // by the quota key of the stream
	window  map[*grant]struct{} // the grants that are outstanding
	next    time.Time           // the rate limit allows no grant before this
	timer   *time.Timer         // calls grantTurns when the next grant may be possible
}

// turn is a stream's progress with the current reissue request.
type turn struct {
	queued      bool                // the stream was added to Reissuer.waiting
	closed      bool                // the stream has closed, and gets no grant
	grant       *grant              // nil until its turn
	reissue     *chanceryv1.Reissue // nil until its turn; every later update includes it
	reissueSent bool                // an update with reissue was sent
}

// grant records that an agent was told to replace its SVIDs.
type grant struct {
	quotaKey string
	svids    int       // how many SVIDs the agent has to replace
	left     int       // how many of those the server has not answered yet
	calls    int       // the agent's calls that are in progress
	until    time.Time // when it lapses, unless a call is in progress
}

// lease returns how long the agent has to call before its grant lapses. It is chosen so that the hub still grants
// leastReissueRate SVIDs per second if every grant lapses. For one SVID it is 53 ms: the window holds 32 such grants,
// and 32 in 53 ms are 600 per second.
func (g *grant) lease() time.Duration {
	return time.Duration(g.svids) * reissueWindow * time.Second / time.Duration(g.svids+grantOverhead) / leastReissueRate
}

// SetRate limits re-issue to a number of SVIDs per second, which may be infinite. If it is 0, each request is
// spread over at least the duration in its Within field.
func (p *Reissuer) SetRate(perSecond float64) {
	p.lock.Lock()
	defer p.lock.Unlock()
	p.rate = perSecond
}

// SetAdmissionRate sets how many requests per second the server admits at most, or 0 for no limit. Re-issue is
// granted no faster.
func (p *Reissuer) SetAdmissionRate(perSecond float64) {
	p.lock.Lock()
	defer p.lock.Unlock()
	p.admitted = perSecond
}

// limit returns the SVIDs per second that may be granted.
func (p *Reissuer) limit() float64 {
	rate := p.rate
	if rate <= 0 {
		rate = p.derived
	}
	if p.admitted > 0 {
		rate = min(rate, p.admitted)
	}
	return rate
}

// start replaces the current request with r, which may be nil, and queues all open streams. reported is the number of
// SVIDs that they report. The caller holds the lock.
func (p *Reissuer) start(r *chanceryv1.Reissue, streams streamSet, reported int) {
	if p.request == r {
		return
	}
	p.request = r
	p.waiting = nil
	p.next = time.Time{}
	p.derived = math.Inf(1)
	p.granted = map[string]*grant{}
	p.window = map[*grant]struct{}{}
	if within := r.GetWithin().AsDuration(); within > 0 {
		p.derived = float64(max(1, len(streams), reported)) / within.Seconds()
	}
	for s := range streams {
		s.schedule.turn = turn{}
		p.enqueue(s)
	}
	p.grantTurns()
}

// enqueue queues a stream for the current request, and returns false if there is none or the stream was queued
// before. The caller holds the lock.
func (p *Reissuer) enqueue(s *stream) bool {
	if p.request == nil || s.schedule.queued {
		return false
	}
	s.schedule.queued = true
	p.waiting = append(p.waiting, s)
	return true
}

// dequeue ends the turn of a stream that has closed. The caller holds the lock.
func (p *Reissuer) dequeue(s *stream) {
	s.schedule.closed = true
	if g := s.schedule.grant; g != nil {
		if p.granted[g.quotaKey] == g {
			delete(p.granted, g.quotaKey)
		}
		delete(p.window, g)
		p.grantTurns()
	}
}

// grantTurns grants as many turns as the window and the rate allow. The caller holds the lock.
func (p *Reissuer) grantTurns() {
	now := time.Now()
	load := 0
	for g := range p.window {
		if g.calls == 0 && !now.Before(g.until) {
			delete(p.window, g)
		} else {
			load += g.svids + grantOverhead
		}
	}
	for len(p.waiting) > 0 && load < reissueWindow && !now.Before(p.next) {
		s := p.waiting[0]
		p.waiting[0] = nil
		p.waiting = p.waiting[1:]
		if !s.schedule.closed {
			load += p.grantTo(s, now)
		}
	}
	if len(p.waiting) == 0 {
		return
	}
	// Try again when the rate limit allows or, if the window is full, when its first grant lapses. A call that ends
	// earlier grants further turns itself.
	again := p.next
	if load >= reissueWindow {
		again = now.Add(busyHold)
		for g := range p.window {
			if g.calls == 0 && g.until.Before(again) {
				again = g.until
			}
		}
	}
	if p.timer != nil {
		p.timer.Reset(again.Sub(now))
		return
	}
	p.timer = time.AfterFunc(again.Sub(now), func() {
		p.lock.Lock()
		defer p.lock.Unlock()
		p.grantTurns()
	})
}

// grantTo wakes a stream with the request, and returns how much its grant counts towards the window.
func (p *Reissuer) grantTo(s *stream, now time.Time) int {
	n := s.toReplace(p.request.GetIssuers())
	// The time that n SVIDs take at the permitted rate, at most an hour. If it is over a second, the agent is asked to
	// spread its renewals over that time.
	duration := time.Duration(min(float64(n)/p.limit(), time.Hour.Seconds()) * float64(time.Second))
	var within time.Duration // at once, so that the agent sends one batch
	if n > 1 && duration > time.Second {
		within = duration
	}
	s.schedule.reissue = &chanceryv1.Reissue{
		Issuers: p.request.GetIssuers(), Within: durationpb.New(within),
		Partial: p.request.GetPartial(), Share: p.request.GetShare(), Namespaces: p.request.GetNamespaces(),
	}
	s.timer.Reset(0)
	g := &grant{quotaKey: s.quotaKey, svids: n, left: n}
	s.schedule.grant = g
	p.granted[s.quotaKey] = g
	if n == 0 {
		return 0
	}
	g.until = now.Add(within + g.lease())
	p.window[g] = struct{}{}
	p.next = clock.Later(p.next, now.Add(-rateSlack))
	p.next = p.next.Add(duration)
	return n + grantOverhead
}

// toReplace estimates how many SVIDs of these issuers the agent serves. Only node agents and machines count for more
// than one, because any workload can report what it likes.
func (s *stream) toReplace(issuers [][]byte) int {
	if !s.reported {
		return 1
	}
	n := int(s.omitted)
	for issuer := range s.served.values(fieldServedIssuer) {
		// An SVID without an issuer counts too, because agents of the first release do not report issuers.
		if len(issuer) == 0 || slices.ContainsFunc(issuers, func(id []byte) bool {
			return bytes.HasPrefix(id, issuer) // see pki.ChainID
		}) {
			n++
		}
	}
	if !s.origin.NodeAgent && s.machine == nil {
		return min(n, 1)
	}
	return n
}

// ReissueCall is a call with which an agent follows a reissue request.
type ReissueCall struct {
	reissuer *Reissuer
	grant    *grant
	held     bool // the grant had unanswered SVIDs, so this call keeps it in the window
}

// Begin records the start of a call from an agent that was told to replace its SVIDs. id and location are the ID
// and Location of the Caller of its stream. It returns nil for any other caller. A call must be ended with Done.
func (p *Reissuer) Begin(id, location string) *ReissueCall {
	p.lock.Lock()
	defer p.lock.Unlock()
	if p.request == nil {
		return nil
	}
	g := p.granted[id+" "+location]
	if g == nil {
		return nil
	}
	c := &ReissueCall{p, g, g.left > 0}
	if c.held {
		g.calls++
		p.window[g] = struct{}{} // also if the grant had lapsed
	}
	return c
}

// Done records how many requests were answered, whatever the result, and whether the server was too busy for others.
func (c *ReissueCall) Done(answered int, busy bool) {
	if !c.held {
		return
	}
	p := c.reissuer
	g := c.grant
	p.lock.Lock()
	defer p.lock.Unlock()
	g.calls--
	g.left -= answered
	if g.left <= 0 {
		delete(p.window, g)
	} else if busy {
		g.until = time.Now().Add(busyHold)
	}
	p.grantTurns()
}
