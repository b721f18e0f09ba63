package compare

import (
	"iter"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// This file looks for probes, which are concrete requests, that the two sets decide differently. It starts with the
// probes of each changed shape (see shapes.go). Other rules may hide the change, so it then moves a probe into the
// rules that must allow it (enter), and out of the rules that decide it anyway (escape).

// search generates and tries the requests for those ports of one workload that share a capability.
type search struct {
	*tally
	*shapes
	capability policy.Capability
	// linkerd decides as Linkerd's proxy does.
	linkerd bool
	ports   []uint16 // sorted
	// wide is set if decisions can differ where no changed rule matches.
	wide bool
	seen map[string]bool // the probes that have been tried
	// required are the JWT rules that require their token, in either set.
	required []policy.PlacedRule
	// literal is set while respell tries another spelling of this probe. If the decision changes for both spellings,
	// only the literal one is reported.
	literal *witness.Probe
}

// escapeDepth is how many overlapping rules in a row a probe is moved out of.
const escapeDepth = 2

// run tries the changed rules' own requests first, so that a search that is cut short has the likeliest results.
func (s *search) run() {
	before := len(s.changed)
	if s.wide {
		top := s.list[0] // the shape without conditions, which matches every probe
		top.changed = s.peers.all()
		top.restricted = s.peers.all()
		top.anyPort = s.peers.all()
	}
	literal := collect.Filter(s.list, func(h *shape) bool { return h.decodedMatch() == nil })
	defer s.respell(collect.Filter(s.list, func(h *shape) bool { return h.decodedMatch() != nil }))
	for _, h := range literal {
		if s.wide || len(h.changed) > 0 {
			for p := range s.variants(h) {
				s.try(p)
			}
		}
	}
	if s.wide && s.capability == policy.HTTP {
		for _, p := range append(witness.Tokens(s.sides[0].Set()), witness.Tokens(s.sides[1].Set())...) {
			s.try(p)
		}
	}
	s.combine(literal)
	if len(s.changed) > before || s.wide {
		return
	}
	// As a last resort, try the requests of the unchanged rules, which a changed one may match too.
	for _, h := range literal {
		for p := range s.variants(h) {
			s.try(p)
		}
	}
}

// combine tries the changed rules together with the rules that overlap them.
func (s *search) combine(all []*shape) {
	allowing := collect.Filter(all, func(h *shape) bool { return len(h.allowed) > 0 })
	var index overlapIndex
	granting := collect.Filter(allowing, func(h *shape) bool { return h.grants && h.clause != nil })
	for _, h := range all {
		if len(h.changed) == 0 || s.budget.out() {
			continue
		}
		own := s.inside(h)
		for _, p := range own {
			s.try(p)
			s.escape(p, escapeDepth, h)
		}
		if len(h.restricted) == 0 {
			continue
		}
		if index == nil {
			index = newOverlapIndex(allowing)
		}
		others := index.with(h.clause)
		s.budget.spend(len(others) / 32)
		for _, other := range others {
			if other == h || !h.restricted.meets(other.allowed) || !s.budget.spend(1) {
				continue
			}
			for _, p := range slices.Concat(own, s.inside(other)) {
				if !s.enter(p, h, other) || !other.route {
					continue
				}
				for _, third := range granting { // a request on a route also needs a grant
					s.enter(p, h, other, third)
				}
			}
		}
	}
}

// variants iterates over the probes that a shape's conditions suggest. Not all of them match it. Only the first is
// combined with every query string.
func (s *search) variants(h *shape) iter.Seq[witness.Probe] {
	return func(yield func(witness.Probe) bool) {
		queries := collect.OrZero(h.queries)
		for p := range witness.Variants(h.clause, h.set) {
			for _, p.Parameters = range queries {
				if !s.budget.spend(1) || !yield(p) {
					return
				}
			}
			queries = queries[:1]
		}
	}
}

// inside returns the variants of a shape that match it. If none does, it adjusts the first.
func (s *search) inside(h *shape) []witness.Probe {
	all := slices.Collect(s.variants(h))
	if len(all) == 0 {
		return nil
	}
	first := all[0]
	all = slices.DeleteFunc(all, func(p witness.Probe) bool { return !s.matches(&p, h) })
	if len(all) == 0 {
		if p, ok := s.fit(first, h); ok {
			all = append(all, p)
		}
	}
	return all
}

// enter changes a probe so that it matches all shapes in within, and tries it. The first of them is a changed
// restriction, and the rest are rules that allow, because a denial shows only on requests that would otherwise be
// allowed. It reports whether it found such a request.
func (s *search) enter(p witness.Probe, within ...*shape) bool {
	for _, h := range within {
		var ok bool
		if p, ok = s.fit(p, h); !ok {
			return false
		}
	}
	if !s.matchesAll(&p, within) {
		return false
	}
	if s.try(p) {
		s.escape(p, escapeDepth-1, within...)
	}
	return true
}

// fit changes the fields of a probe that fail a shape's conditions, one condition at a time and without breaking the
// earlier ones. It returns false if no candidate meets some condition.
func (s *search) fit(p witness.Probe, h *shape) (witness.Probe, bool) {
	if s.matches(&p, h) {
		return p, true
	}
	if h.queries != nil {
		p.Parameters = h.queries[0]
	}
	for i := range h.clause {
		m := &h.clause[i]
		sofar := &shape{set: h.set, rule: policy.CompileRules(0, 0, policy.Rule{When: h.clause[:i+1]})}
		fits := s.matches(&p, sofar)
		take := func(q witness.Probe) {
			if !fits && s.matches(&q, sofar) {
				p = q
				fits = true
			}
		}
		for j := 0; j < len(m.Values) && !fits && !s.budget.out(); j++ {
			q := p.With(m, m.Values[j], h.set)
			if m.Field == policy.FieldPath && p.Path != "/" && m.Values[j].Type == policy.Suffix {
				take(p.Joined(m, m.Values[j], h.set)) // keeps the prefix that another rule requires
			}
			take(q)
			if !fits {
				for _, near := range q.Near(m, h.set) {
					take(near)
				}
			}
		}
		if !fits {
			for _, q := range append([]witness.Probe{p.Without(m)}, p.Near(m, h.set)...) {
				take(q)
			}
		}
		if !fits {
			return p, false
		}
	}
	return p, true
}

// escape moves a probe out of each other rule that matches it and so may hide the change, while it stays within the
// given shapes. The first of these is the changed one.
func (s *search) escape(p witness.Probe, depth int, within ...*shape) {
	if depth == 0 {
		return
	}
	for _, other := range s.matching(&p) {
		if slices.Contains(within, other) || !other.peers.meets(within[0].changed) || !s.matches(&p, other) {
			continue
		}
		// leaves tries q and returns true if q has left the other rule and is still within the given shapes.
		leaves := func(q witness.Probe) bool {
			if s.matches(&q, other) || !s.matchesAll(&q, within) {
				return false
			}
			if s.try(q) || depth == escapeDepth {
				s.escape(q, depth-1, within...)
			}
			return true
		}
		for i := 0; i < len(other.clause) && !s.budget.out(); i++ {
			m := &other.clause[i]
			left := leaves(p.Without(m))
			for j := 0; j < len(m.Not) && !left; j++ {
				left = leaves(p.With(m, m.Not[j], other.set)) || leaves(p.Joined(m, m.Not[j], other.set))
			}
			if !left && len(m.Values) > 0 {
				_ = slices.ContainsFunc(p.Near(m, other.set), leaves)
			}
		}
	}
}

// facts returns a probe's attributes as a set reads them.
func (s *search) facts(p *witness.Probe, set *policy.Set) *policy.Facts {
	s.budget.spend(1)
	q := p.Query(s.capability, 0, trust.ID{}, set.Requests)
	f := new(policy.Facts)
	scope := policy.RuleScope{Paths: set.Paths()}
	if s.linkerd {
		scope.Paths = policy.PathNone
	}
	f.Read(&q, scope) // a path that is rejected matches no value
	return f
}

func (s *search) matches(p *witness.Probe, h *shape) bool {
	return (h.queries == nil || slices.Contains(h.queries, p.Parameters)) && h.rule.Matches(s.facts(p, h.set))
}

func (s *search) matchesAll(p *witness.Probe, all []*shape) bool {
	return !slices.ContainsFunc(all, func(h *shape) bool { return !s.matches(p, h) })
}

// matching returns the shapes that may match a probe in either set.
func (s *search) matching(p *witness.Probe) []*shape {
	found := s.layer.All(s.facts(p, s.sides[1].Set()))
	if s.wide { // the sets may read paths and tokens differently
		found = append(found, s.layer.All(s.facts(p, s.sides[0].Set()))...)
		found = collect.Distinct(found)
	}
	s.budget.spend(len(found))
	return collect.Map(found, func(n int) *shape { return s.list[n] })
}

// try compares a probe as it is, and with the required tokens, without which no other rule is reached. It reports
// whether the probe is new.
func (s *search) try(p witness.Probe) bool {
	isNew := s.compare(p)
	if isNew && len(s.required) > 0 && s.capability == policy.HTTP {
		s.compare(p.WithRequired(s.required))
	}
	return isNew
}

// compare compares a probe on every port and from every peer for which a changed rule matches it. It reports whether
// the probe is new.
func (s *search) compare(p witness.Probe) bool {
	key := p.String()
	if s.seen[key] || !s.budget.spend(4) {
		return false
	}
	s.seen[key] = true
	s.result.Tried += len(s.ports) * len(s.peers.list)
	matching := s.matching(&p)
	var anyPort []span
	byPort := map[uint16][]span{}
	for _, h := range matching {
		anyPort = append(anyPort, h.anyPort...)
		for port, some := range h.byPort {
			byPort[port] = append(byPort[port], some...)
		}
		s.budget.spend(len(h.anyPort) + len(h.byPort))
	}
	anyPort = union(anyPort)
	ports := s.ports
	if len(anyPort) == 0 {
		ports = nil
		for port := range byPort {
			if _, ok := slices.BinarySearch(s.ports, port); ok {
				ports = append(ports, port)
			}
		}
		slices.Sort(ports)
	}
	for _, port := range ports {
		for _, some := range union(append(byPort[port], anyPort...)) {
			if s.budget.out() {
				return true
			}
			s.decide(Change{Port: port, Capability: s.capability, Probe: p}, s.classes(some, matching))
		}
	}
	return true
}

// classes divides a span of peers wherever a matching shape may tell them apart, and returns the boundaries.
func (s *search) classes(some span, matching []*shape) []int {
	cuts := []int{some.from, some.to}
	if some.to-some.from == 1 {
		return cuts
	}
	for _, cut := range []int{1, s.peers.spiffe} { // plaintext, TLS without a SPIFFE ID, and mTLS
		if some.from < cut && cut < some.to {
			cuts = append(cuts, cut)
		}
	}
	for _, h := range matching {
		from, _ := slices.BinarySearch(h.cuts, some.from)
		to, _ := slices.BinarySearch(h.cuts, some.to)
		cuts = append(cuts, h.cuts[from:to]...)
	}
	s.budget.spend((len(matching) + len(cuts)) / 8)
	return collect.Distinct(cuts)
}

// decide compares the first peer of each class, on behalf of the whole class.
func (s *search) decide(c Change, cuts []int) {
	cost := 1 + s.sides[1].PortCost(c.Port)/8
	for i := 1; i < len(cuts) && s.budget.spend(cost); i++ {
		peer := s.peers.list[cuts[i-1]]
		decide := func(side int, p *witness.Probe) policy.Decision {
			e := s.sides[side]
			q := p.Query(c.Capability, c.Port, peer.ID, e.Set().Requests)
			q.Peer.DNS = peer.DNS
			q.Peer.TLS = peer.TLS
			if s.linkerd {
				q.Capability = policy.Linkerd
			}
			return e.Decide(q)
		}
		c.Old = decide(0, &c.Probe)
		c.New = decide(1, &c.Probe)
		if c.Old.Outcome == c.New.Outcome {
			continue
		}
		if s.literal != nil {
			literal := *s.literal
			literal.Others = c.Probe.Others
			if decide(0, &literal).Outcome != decide(1, &literal).Outcome {
				continue
			}
		}
		s.record(c, s.peers.list, span{cuts[i-1], cuts[i]})
	}
}
