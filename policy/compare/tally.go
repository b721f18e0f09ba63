package compare

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
)

// budget limits the work for one workload. A step costs about as much as one decision.
type budget struct {
	ctx   context.Context
	left  int
	calls int // counts calls of spend, which checks ctx only now and then
}

// spend takes n steps, and reports whether the search may continue.
func (b *budget) spend(n int) bool {
	b.left -= n
	b.calls++
	if b.calls%1024 == 0 && b.ctx.Err() != nil {
		b.left = -1
	}
	return !b.out()
}

func (b *budget) out() bool { return b.left < 0 }

// tally collects the changes of one workload.
type tally struct {
	sides        [2]*policy.Effective // old and new
	result       Result
	max, maxPair int
	listed       map[portPeer]int       // how many changes are listed for each port and peer
	changed      map[portOutcome][]span // the peers with a change, by port and new outcome
}

type portPeer struct {
	port uint16
	peer int
}

type portOutcome struct {
	port    uint16
	outcome policy.Outcome
}

// record counts a change for a span of peers, and lists it for as many as the limits allow.
func (t *tally) record(c Change, list []policy.Peer, peers span) {
	key := portOutcome{c.Port, c.New.Outcome}
	t.changed[key] = append(t.changed[key], peers)
	t.result.count(c.New.Outcome, Count{Requests: peers.to - peers.from})
	t.result.Omitted += peers.to - peers.from
	for i := peers.from; i < peers.to && len(t.result.Changes) < t.max; i++ {
		if pair := (portPeer{c.Port, i}); t.listed[pair] < t.maxPair {
			t.listed[pair]++
			t.result.Omitted--
			c.Peer = list[i].ID
			c.DNS = list[i].DNS
			c.TLS = list[i].TLS
			t.result.Changes = append(t.result.Changes, c)
		}
	}
}

// finish counts the pairs, and sorts the changes by port and peer.
func (t *tally) finish() *Result {
	for key, peers := range t.changed {
		t.result.count(key.outcome, Count{Pairs: union(peers).size()})
	}
	slices.SortStableFunc(t.result.Changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(a.Port, b.Port), strings.Compare(a.Peer.String(), b.Peer.String()),
			strings.Compare(a.DNS, b.DNS))
	})
	return &t.result
}

func (r *Result) count(outcome policy.Outcome, n Count) {
	sum := r.Changed[outcome]
	r.Changed[outcome] = Count{sum.Requests + n.Requests, sum.Pairs + n.Pairs}
}
