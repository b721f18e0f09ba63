package compare

import (
	"slices"
	"strconv"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// This file breaks the rules of both sets into ways, and groups the ways by shape. A rule with two sources and two
// operations has four ways. A way that only one of the sets has is a change. Requests are generated for each shape
// once, however many peers and ports its ways name. A side is 0 for the old set and 1 for the new.

// way is one way in which a rule can match: one clause of from, one of to, and when.
type way struct {
	sides [2]bool // whether the old set has it, and whether the new set does
	// allows is set if it can let a request through. restricts is set if a change of it shows only on requests that
	// other rules let through, as for a DENY.
	allows, restricts bool
	shape             *shape
	peers             spans    // that it may match
	ports             []uint16 // that it may match; nil: all
}

// shape is a condition on the request or connection, without identity and port. Many ways can share one.
type shape struct {
	request
	set  *policy.Set          // the first set in which it was found
	rule policy.CompiledRules // request.clause, compiled
	// route is set if the shape comes from a route, and grants if it comes from a port's own grant.
	route, grants bool
	// peers are those of all its ways, and allowed those of the ways that allow. Between two cuts, its ways treat
	// all peers alike.
	peers, allowed spans
	cuts           []int
	// changed are the peers of the ways that only one set has, and restricted those of them that restrict.
	// anyPort and byPort divide changed by the ports that the ways name.
	changed, restricted, anyPort spans
	byPort                       map[uint16]spans
}

// shapes are the rules of both sets, as one kind of enforcer sees them.
type shapes struct {
	list  []*shape
	layer policy.RuleLayer // finds the shapes in list that may match a probe
	// allows reports for each set whether it has an ALLOW policy, which makes it deny by default.
	allows [2]bool

	peers  *peers
	byKey  map[string]*shape
	ways   map[string]*way
	budget *budget
}

// newShapes groups the ways of both sets by shape, as far as they apply to a search. The first shape has no conditions.
func newShapes(of *search, peers *peers, b *budget) *shapes {
	s := &shapes{peers: peers, byKey: map[string]*shape{}, ways: map[string]*way{}, budget: b}
	s.shape(request{}, of.sides[1].Set())
	for side, e := range of.sides {
		if !of.linkerd {
			policies, _ := e.For(of.capability)
			for _, p := range policies {
				s.addPolicy(side, e.Set(), p)
			}
		}
		// ztunnel has port policies as DENY policies.
		if of.capability != policy.Ztunnel && len(of.sides[0].Set().Ports)+len(of.sides[1].Set().Ports) > 0 {
			for _, port := range of.ports {
				s.addPort(side, e.Set(), port, of.capability == policy.HTTP)
			}
		}
	}
	for _, w := range s.ways {
		w.shape.add(w)
	}
	for i, h := range s.list {
		h.seal()
		h.rule = policy.CompileRules(i, 0, policy.Rule{When: h.clause})
		if h.bound == nil {
			s.layer.Add(h.rule)
		} else {
			s.layer.Add(policy.CompileRules(i, 0, policy.Rule{When: h.bound}))
		}
	}
	s.layer.Build()
	return s
}

// addPolicy adds the ways of a policy's rules. Dry runs and AUDIT policies decide nothing, so they are skipped.
func (s *shapes) addPolicy(side int, set *policy.Set, p *policy.Enforced) {
	if p.DryRun || p.Action == policy.Audit {
		return
	}
	allows := p.Action == policy.Allow
	s.allows[side] = s.allows[side] || allows
	owner := p.Ref.String() + " " + string(p.Action) + " " + string(p.Authorization.Action) + " " + p.Provider
	for _, r := range p.Rules {
		for _, from := range collect.OrZero(r.From) {
			for _, to := range collect.OrZero(r.To) {
				w := s.add(side, set, owner, slices.Concat(from, to, r.When), request{})
				if w == nil {
					return
				}
				w.allows = allows
				w.restricts = !allows
			}
		}
	}
}

// add records that a set has a way with the conditions of a clause and of a route. It returns nil at the step limit.
func (s *shapes) add(side int, set *policy.Set, owner string, clause policy.Clause, r request) *way {
	key := string(appendClause(appendClause([]byte(owner+"\x00"+r.id+"\x00"), clause), r.clause))
	if !s.budget.spend(1 + len(key)/64) {
		return nil
	}
	w := s.ways[key]
	if w == nil {
		w = s.way(clause, r, set)
		s.ways[key] = w
	}
	w.sides[side] = true
	return w
}

// way splits a clause into peers, ports and shape.
func (s *shapes) way(clause policy.Clause, r request, set *policy.Set) *way {
	w := &way{peers: s.peers.all()}
	var rest policy.Clause
	var cuts []int
	for _, m := range clause {
		switch {
		case s.peers.isIdentity(m.Field):
			var selected []span
			for i, v := range slices.Concat(m.Values, m.Not) {
				one := s.peers.selectBy(m.Field, v)
				cuts = append(cuts, one.cuts...)
				if i < len(m.Values) {
					selected = append(selected, one.peers...)
				}
			}
			if len(m.Values) > 0 {
				w.peers = w.peers.intersect(union(selected))
			}
		case m.Field == policy.FieldPort:
			for _, v := range m.Values {
				w.ports = append(w.ports, v.Number)
			}
		default:
			rest = append(rest, m)
		}
	}
	s.budget.spend(len(cuts) / 8)
	r.clause = slices.Concat(r.clause, rest)
	if r.bound != nil {
		r.bound = append(slices.Clip(r.bound), rest...)
	}
	w.shape = s.shape(r, set)
	w.shape.cuts = append(w.shape.cuts, cuts...)
	return w
}

// shape returns the shape with the given conditions, and creates it if necessary.
func (s *shapes) shape(r request, set *policy.Set) *shape {
	key := string(appendClause(appendClause([]byte(r.id+"\x00"), r.clause), r.bound))
	h := s.byKey[key]
	if h == nil {
		h = &shape{request: r, set: set}
		s.byKey[key] = h
		s.list = append(s.list, h)
	}
	return h
}

// appendClause appends a key that is equal for equal conditions.
func appendClause(b []byte, clause policy.Clause) []byte {
	text := func(s string) { b = append(append(strconv.AppendInt(b, int64(len(s)), 10), ':'), s...) }
	for _, m := range clause {
		text(string(m.Field))
		for _, name := range m.Key {
			text(name)
		}
		for _, values := range [][]policy.Value{m.Values, m.Not} {
			b = append(b, '[')
			for _, v := range values {
				text(v.Type)
				text(v.Pattern())
				b = strconv.AppendBool(strconv.AppendBool(b, v.AnyCase), v.AnyPort)
			}
			b = append(b, ']')
		}
	}
	return b
}

// add adds a way's peers to the shape's sets. If only one side has the way, they count as changed.
func (h *shape) add(w *way) {
	h.peers = append(h.peers, w.peers...)
	if w.allows {
		h.allowed = append(h.allowed, w.peers...)
	}
	if w.sides[0] == w.sides[1] {
		return
	}
	h.changed = append(h.changed, w.peers...)
	if w.restricts {
		h.restricted = append(h.restricted, w.peers...)
	}
	if w.ports == nil {
		h.anyPort = append(h.anyPort, w.peers...)
	}
	for _, port := range w.ports {
		h.byPort = collect.Put(h.byPort, port, append(h.byPort[port], w.peers...))
	}
}

// seal sorts and merges the shape's spans and cuts, once all ways are added.
func (h *shape) seal() {
	for _, s := range []*spans{&h.peers, &h.allowed, &h.changed, &h.restricted, &h.anyPort} {
		*s = union(*s)
	}
	for port, s := range h.byPort {
		h.byPort[port] = union(s)
	}
	h.cuts = collect.Distinct(h.cuts)
}
