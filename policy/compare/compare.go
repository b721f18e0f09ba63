package compare

import (
	"bytes"
	"context"
	"encoding/json/v2"
	"slices"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// Pair is a workload with its policies before and after.
type Pair struct {
	Workload *workloads.Workload
	Old, New *policy.Effective
}

// Options of a comparison.
type Options struct {
	Own   trust.Domain
	Peers []trust.ID
	// Capability overrides every port's own capability, if set.
	Capability policy.Capability
	// Max limits the changes kept (default 10,000). MaxPair limits them per port and peer (default 100), so that one
	// pair does not hide the others.
	Max, MaxPair int
}

// Change is a request or connection whose decision differs.
type Change struct {
	Workload   *workloads.Workload
	Port       uint16
	Capability policy.Capability
	Peer       trust.ID
	Probe      witness.Probe
	Old, New   policy.Decision
}

// Result is what was found.
type Result struct {
	Changes []Change
	// Tried counts the requests, over Pairs of a port and a peer. Same counts workloads with identical policies, for
	// which none are tried.
	Tried, Pairs, Same int
	// Changed counts the changes by new outcome, including omitted ones.
	Changed map[policy.Outcome]Count
	// Omitted counts changes beyond Max or MaxPair. Incomplete lists workloads whose rules generate more requests than
	// were tried.
	Omitted    int
	Incomplete []string
}

// Count is a number of requests and of the port and peer pairs that they belong to.
type Count struct{ Requests, Pairs int }

const (
	defaultMax     = 10_000
	defaultMaxPair = 100
)

// Run compares the old and new policies of each workload.
func Run(ctx context.Context, pairs []Pair, o Options) (*Result, error) {
	if o.Max == 0 {
		o.Max = defaultMax
	}
	if o.MaxPair == 0 {
		o.MaxPair = defaultMaxPair
	}
	r := &Result{Changed: map[policy.Outcome]Count{}}
	for _, p := range pairs {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		p.run(ctx, o, r)
	}
	return r, ctx.Err()
}

func (p *Pair) run(ctx context.Context, o Options, r *Result) {
	before, after := p.Old.Set(), p.New.Set()
	if same(before, after) {
		r.Same++
		return
	}
	probes, more := witness.Probes(before, after)
	if more {
		r.Incomplete = append(r.Incomplete, p.Workload.String())
	}
	var known []uint16
	for _, port := range p.Workload.Ports {
		known = append(known, port.Number)
	}
	peers := witness.Peers(o.Own, o.Peers, before, after)
	for _, port := range witness.Ports(known, before, after) {
		capability := o.Capability
		if capability == "" {
			capability = p.Workload.Capability(port)
		}
		distinct := probes
		if capability != policy.HTTP {
			distinct = connections(probes)
		}
		for _, peer := range peers {
			if ctx.Err() != nil {
				return
			}
			r.Pairs++
			r.Tried += len(distinct)
			p.peer(Change{Workload: p.Workload, Port: port, Capability: capability, Peer: peer}, distinct, o, r)
		}
	}
}

// peer compares the requests of one peer to one port.
func (p *Pair) peer(c Change, probes []witness.Probe, o Options, r *Result) {
	found := map[policy.Outcome]int{}
	kept := 0
	for i := range probes {
		c.Probe = probes[i]
		c.Old = p.Old.Decide(c.Probe.Query(c.Capability, c.Port, c.Peer, p.Old.Set().Requests))
		c.New = p.New.Decide(c.Probe.Query(c.Capability, c.Port, c.Peer, p.New.Set().Requests))
		if c.Old.Outcome == c.New.Outcome {
			continue
		}
		found[c.New.Outcome]++
		if len(r.Changes) == o.Max || kept == o.MaxPair {
			r.Omitted++
			continue
		}
		kept++
		r.Changes = append(r.Changes, c)
	}
	for outcome, n := range found {
		sum := r.Changed[outcome]
		r.Changed[outcome] = Count{sum.Requests + n, sum.Pairs + 1}
	}
}

// same reports whether two sets must decide alike: they differ only in generation and creation times, whose effect is
// already resolved.
func same(a, b *policy.Set) bool {
	x, errX := ageless(a)
	y, errY := ageless(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

func ageless(s *policy.Set) ([]byte, error) {
	c := *s
	c.Generation = 0
	c.Authorizations, c.Requests = nil, nil
	for _, a := range s.Authorizations {
		copied := *a
		copied.Created = time.Time{}
		c.Authorizations = append(c.Authorizations, &copied)
	}
	for _, r := range s.Requests {
		copied := *r
		copied.Created = time.Time{}
		c.Requests = append(c.Requests, &copied)
	}
	return json.Marshal(&c, json.Deterministic(true))
}

// connections drops probes that differ in their requests alone.
func connections(all []witness.Probe) []witness.Probe {
	var out []witness.Probe
	var seen []string
	for _, p := range all {
		if s := p.Connection(); !slices.Contains(seen, s) {
			seen = append(seen, s)
			out = append(out, p)
		}
	}
	return out
}
