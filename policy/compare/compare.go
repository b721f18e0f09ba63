package compare

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"reflect"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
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
	// Capability overrides every port's own capability, if set. Linkerd still sees only connections on a TCP port.
	Capability policy.Capability
	// Max limits the changes kept (default 10,000). MaxPair limits them per port and peer (default 100), so that one
	// pair does not hide the others.
	Max, MaxPair int
	// MaxSteps limits the work per workload (default DefaultMaxSteps). A step costs about as much as one decision.
	MaxSteps int
}

// Change is a request or connection whose decision differs.
type Change struct {
	Workload *workloads.Workload
	// Service is the waypoint's Service, if its policies depend on that.
	Service    string
	Port       uint16
	Capability policy.Capability
	// Peer is zero for plaintext, for a client with only a DNS identity, and for TLS without a certificate.
	Peer     trust.ID
	DNS      string
	TLS      bool
	Probe    witness.Probe
	Old, New policy.Decision
}

// Result is what was found.
type Result struct {
	Changes []Change
	// Tried counts the requests, over Pairs of a port and a peer. Same counts workloads with identical policies, for
	// which none are tried.
	Tried, Pairs, Same int
	// Changed counts the changes by new outcome, including omitted ones.
	Changed map[policy.Outcome]Count
	// Omitted counts changes beyond Max or MaxPair. Incomplete lists workloads whose search reached MaxSteps.
	Omitted    int
	Incomplete []string
}

// Count is a number of requests and of the port and peer pairs that they belong to.
type Count struct{ Requests, Pairs int }

const (
	defaultMax     = 10_000
	defaultMaxPair = 100
)

// DefaultMaxSteps is the default of Options.MaxSteps. It takes a few seconds to reach.
const DefaultMaxSteps = 5_000_000

// Run compares the old and new policies of each workload.
func Run(ctx context.Context, pairs []Pair, o Options) (*Result, error) {
	o.Max = cmp.Or(o.Max, defaultMax)
	o.MaxPair = cmp.Or(o.MaxPair, defaultMaxPair)
	o.MaxSteps = cmp.Or(o.MaxSteps, DefaultMaxSteps)
	r := &Result{Changed: map[policy.Outcome]Count{}}
	// First collect the comparisons that are needed, because the peers to try depend on all of their sets.
	var changed []comparison
	var sets []*policy.Set
	v := versions{numbers: map[*policy.Authorization]uint32{}, byRef: map[policy.Ref][]*policy.Authorization{},
		digests: map[*policy.Set]string{}}
	results := map[string]*Result{} // by comparison.key
	for _, p := range pairs {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		before := len(changed)
		for _, service := range p.services() {
			c, same, err := v.comparison(Pair{p.Workload, p.Old.ForService(service), p.New.ForService(service)})
			switch _, known := results[c.key]; {
			case err != nil:
				return nil, err
			case same:
				continue
			case !known:
				results[c.key] = nil
				sets = append(sets, c.Old.Set(), c.New.Set())
			}
			c.service = service
			changed = append(changed, c)
		}
		if len(changed) == before {
			r.Same++
		}
	}
	peers := newPeers(o, sets)
	for _, c := range changed {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if results[c.key] == nil {
			results[c.key] = c.run(ctx, o, peers, o.Max-len(r.Changes))
		}
		r.add(c.Workload, c.service, results[c.key], o.Max)
	}
	r.Incomplete = slices.Compact(r.Incomplete)
	return r, ctx.Err()
}

// add adds the result of one workload or Service, and lists its changes until r has limit of them.
func (r *Result) add(w *workloads.Workload, service string, one *Result, limit int) {
	listed := one.Changes[:min(len(one.Changes), limit-len(r.Changes))]
	for _, c := range listed {
		c.Workload = w
		c.Service = service
		r.Changes = append(r.Changes, c)
	}
	r.Tried += one.Tried
	r.Pairs += one.Pairs
	r.Omitted += one.Omitted + len(one.Changes) - len(listed)
	for outcome, n := range one.Changed {
		r.count(outcome, n)
	}
	if len(one.Incomplete) > 0 {
		r.Incomplete = append(r.Incomplete, w.String())
	}
}

// comparison is a workload whose policies differ.
type comparison struct {
	Pair
	service string
	// key is equal for workloads with the same policies and ports, which are searched once.
	key string
	// settings is set if something other than authorization and port policies differs, such as the mTLS mode.
	settings bool
}

// run searches one workload for changes, and lists at most limit of them. It runs one search for each group of ports
// that have the same capability.
func (c *comparison) run(ctx context.Context, o Options, peers *peers, limit int) *Result {
	t := &tally{sides: [2]*policy.Effective{c.Old, c.New}, max: limit, maxPair: o.MaxPair,
		result: Result{Changed: map[policy.Outcome]Count{}}, listed: map[portPeer]int{},
		changed: map[portOutcome][]span{}}
	b := &budget{ctx: ctx, left: o.MaxSteps}
	known := collect.Map(c.Workload.Ports, func(port workloads.Port) uint16 { return port.Number })
	ports := witness.Ports(known, c.Old.Set(), c.New.Set())
	slices.Sort(ports)
	t.result.Pairs = len(ports) * len(peers.list)
	capability := func(port uint16) policy.Capability {
		if o.Capability == "" || o.Capability == policy.Linkerd {
			return c.Workload.Capability(port)
		}
		return o.Capability
	}
	required := append(policy.RequiredRules(c.Old.Set().Requests), policy.RequiredRules(c.New.Set().Requests)...)
	for len(ports) > 0 {
		s := &search{tally: t, capability: capability(ports[0]), linkerd: o.Capability == policy.Linkerd,
			seen: map[string]bool{}, required: required}
		alike := func(port uint16) bool { return capability(port) == s.capability }
		s.ports = collect.Filter(ports, alike)
		ports = slices.DeleteFunc(ports, alike)
		s.shapes = newShapes(s, peers, b)
		s.wide = c.settings || s.allows[0] != s.allows[1] || slices.ContainsFunc(s.ports, func(port uint16) bool {
			return reordered(c.Old.Set().Port(port), c.New.Set().Port(port))
		})
		s.run()
	}
	if b.out() {
		t.result.Incomplete = []string{c.Workload.String()}
	}
	return t.finish()
}

// versions numbers authorization policies, so that each is compared once however many workloads it applies to. Policies
// that differ only in creation time or target, whose effects are already resolved, have the same number.
type versions struct {
	numbers map[*policy.Authorization]uint32
	byRef   map[policy.Ref][]*policy.Authorization
	digests map[*policy.Set]string // workloads may share a set
}

func (v *versions) number(a *policy.Authorization) uint32 {
	if n, ok := v.numbers[a]; ok {
		return n
	}
	for _, other := range v.byRef[a.Ref] {
		normalized := *a
		normalized.Created = other.Created
		normalized.Target = other.Target
		if reflect.DeepEqual(&normalized, other) {
			v.numbers[a] = v.numbers[other]
			return v.numbers[a]
		}
	}
	v.numbers[a] = uint32(len(v.numbers))
	v.byRef[a.Ref] = append(v.byRef[a.Ref], a)
	return v.numbers[a]
}

// digest identifies a set's authorization and port policies.
func (v *versions) digest(set *policy.Set) (string, error) {
	if d, ok := v.digests[set]; ok {
		return d, nil
	}
	b := binary.AppendUvarint(nil, uint64(len(set.Authorizations)))
	for _, a := range set.Authorizations {
		b = binary.AppendUvarint(b, uint64(v.number(a)))
	}
	ports, err := json.Marshal(set.Ports)
	sum := sha256.Sum256(append(b, ports...))
	v.digests[set] = string(sum[:])
	return v.digests[set], err
}

// comparison describes how the sets of a pair differ, or reports that they must decide alike.
func (v *versions) comparison(p Pair) (c comparison, same bool, err error) {
	var rules, settings [2]string
	for side, set := range []*policy.Set{p.Old.Set(), p.New.Set()} {
		if rules[side], err = v.digest(set); err != nil {
			return c, false, err
		}
		if settings[side], err = settingsOf(set); err != nil {
			return c, false, err
		}
	}
	ports, err := json.Marshal(p.Workload.Ports)
	c = comparison{Pair: p, key: rules[0] + rules[1] + settings[0] + settings[1] + string(ports),
		settings: settings[0] != settings[1]}
	return c, !c.settings && rules[0] == rules[1], err
}

// settingsOf encodes everything that affects a set's decisions, other than its authorization and port policies.
func settingsOf(s *policy.Set) (string, error) {
	c := *s
	c.Generation = 0
	c.Workload = policy.Workload{}
	c.Authorizations = nil
	c.Requests = nil
	c.Ports = nil
	for _, r := range s.Requests {
		copied := *r
		copied.Created = time.Time{}
		copied.Target = policy.Target{}
		c.Requests = append(c.Requests, &copied)
	}
	b, err := json.Marshal(&c)
	return string(b), err
}
