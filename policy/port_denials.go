package policy

import (
	"fmt"
	"net/netip"
	"slices"
)

// KindPort is the Ref.Kind of a DENY policy that stands in for a port policy.
const KindPort = "PortPolicy"

// portDenials expresses the port policies as DENY policies, for an enforcer that sees only connections. A port whose
// routes need HTTP to be enforced is denied entirely. On any other port, the clients that no grant admits are denied.
func portDenials(s *Set) (all []*Authorization) {
	for _, p := range s.Ports {
		on := portClause(s.Ports, p.Port)
		rules := []Rule{{To: []Clause{on}}}
		routed := slices.ContainsFunc(p.Routes, func(r *Route) bool { return r.Ref.Kind != KindDefault })
		if !routed || passesEveryRequest(p.Routes) {
			rules = denials(&s.Mesh, append(slices.Clip(p.Grants), localhost), on)
		}
		if len(rules) > 0 {
			w := &s.Workload
			ref := Ref{Kind: KindPort, Namespace: w.Namespace, Name: fmt.Sprintf("%s.%d", p.Ref.Name, p.Port)}
			all = append(all, &Authorization{
				Ref: ref, Target: Target{Namespace: w.Namespace, Labels: w.Labels}, Action: Deny, Rules: rules,
			})
		}
	}
	return all
}

// passesEveryRequest reports whether routes leave all requests to the port's grants. Only then can an enforcer that
// never sees HTTP ignore them.
func passesEveryRequest(routes []*Route) (passes bool) {
	for _, s := range selectors(routes) {
		if s.linkerdOnly {
			return false
		}
		matchesAll := s.Host == "" && s.Method == "" && len(s.Paths)+len(s.Headers)+len(s.Query) == 0
		passes = passes || matchesAll
	}
	return passes
}

// portClause matches a port or, for 0, all that have no policy of their own.
func portClause(ports []PortPolicy, port uint16) Clause {
	m := Match{Field: FieldPort}
	if port != 0 {
		m.Values = []Value{{Type: Port, Number: port}}
		return Clause{m}
	}
	for _, p := range ports[1:] {
		m.Not = append(m.Not, Value{Type: Port, Number: p.Port})
	}
	if len(m.Not) == 0 {
		return Clause{}
	}
	return Clause{m}
}

// denials returns rules that match the clients that no grant admits. A DENY rule cannot negate "network and identity",
// so the addresses are split into regions in which the same grants apply: each network without those inside it.
func denials(m *Mesh, grants []*Grant, to Clause) (rules []Rule) {
	var nets []netip.Prefix
	for _, g := range grants {
		for _, n := range g.Networks {
			nets = append(append(nets, n.Net), n.Except...)
		}
	}
	slices.SortFunc(nets, netip.Prefix.Compare)
	nets = slices.Compact(nets)
	// The zero prefix is the region outside all networks.
	for _, region := range append([]netip.Prefix{{}}, nets...) {
		var from Clause
		source := Match{Field: FieldSourceIP}
		if region.IsValid() {
			source.Values = []Value{{Type: Network, Net: region}}
		}
		for _, n := range nets {
			if n != region && (!region.IsValid() || within(n, region)) {
				source.Not = append(source.Not, Value{Type: Network, Net: n})
			}
		}
		if len(source.Values)+len(source.Not) > 0 {
			from = append(from, source)
		}
		admitted, everyone := admitted(m, grants, region)
		if everyone {
			continue
		}
		if len(admitted) > 0 {
			from = append(from, Match{Field: FieldPrincipal, Not: admitted})
		}
		rules = append(rules, Rule{From: []Clause{from}, To: []Clause{to}})
	}
	return rules
}

// admitted returns the principals that the grants admit from a region of addresses. everyone is set if a grant admits
// all clients there, even those without an identity.
func admitted(m *Mesh, grants []*Grant, region netip.Prefix) (principals []Value, everyone bool) {
	covers := func(n Subnet) bool {
		return within(region, n.Net) && !slices.ContainsFunc(n.Except,
			func(x netip.Prefix) bool { return within(region, x) })
	}
	for _, g := range grants {
		switch {
		case len(g.Networks) > 0 && !slices.ContainsFunc(g.Networks, covers): // the grant is for other addresses
		case g.Clients == ClientsAll:
			return nil, true
		case g.Clients == ClientsListed:
			principals = append(principals, g.Principals(m)...)
		default:
			principals = append(principals, Value{Type: Present})
		}
	}
	return principals, false
}

// within reports whether the network inner is a part of outer, or equal to it.
func within(inner, outer netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}
