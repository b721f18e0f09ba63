package ztunnel

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// This file converts rules to ztunnel's messages, which nest as follows. An Authorization matches if any Group does. A
// Group matches if all its Rules do. A Rules matches if any Match does, and a Match if all its fields do.

// renderer converts rules, and collects the problems that it meets.
type renderer struct {
	domains  []string // the trust domains that a peer can belong to
	problems []policy.Problem
}

// groups returns a rule as groups, one of which must match. A From or To clause that needs more than one message cannot
// be in a list of alternatives; then each alternative gets its own group.
func (r *renderer) groups(rule policy.Rule) []*istiosecurity.Group {
	from, splitFrom := r.alternatives(rule.From)
	to, splitTo := r.alternatives(rule.To)
	var when []*istiosecurity.Rules
	for _, m := range rule.When {
		when = append(when, r.all(policy.Clause{m})...)
	}
	var out []*istiosecurity.Group
	for _, f := range joined(from, splitFrom) {
		for _, t := range joined(to, splitTo) {
			out = append(out, &istiosecurity.Group{Rules: slices.Concat(f, t, when)})
		}
	}
	return out
}

// alternatives returns each clause as rules that must all match, and whether any clause needs several. An empty
// clause matches everything, so the result is then empty.
func (r *renderer) alternatives(clauses []policy.Clause) (out [][]*istiosecurity.Rules, split bool) {
	for _, c := range clauses {
		rules := r.all(c)
		if len(rules) == 0 {
			return nil, false
		}
		split = split || len(rules) > 1
		out = append(out, rules)
	}
	return out, split
}

// joined returns the lists of Rules that each need their own group. Unless split is set, that is a single Rules with a
// Match for each alternative.
func joined(alternatives [][]*istiosecurity.Rules, split bool) [][]*istiosecurity.Rules {
	switch {
	case len(alternatives) == 0:
		return [][]*istiosecurity.Rules{nil}
	case split:
		return alternatives
	}
	one := &istiosecurity.Rules{}
	for _, a := range alternatives {
		one.Matches = append(one.Matches, a[0].Matches...)
	}
	return [][]*istiosecurity.Rules{{one}}
}

// all returns rules that match if each match of the clause does: one, or more where a field occurs twice.
func (r *renderer) all(c policy.Clause) []*istiosecurity.Rules {
	var out []*istiosecurity.Rules
	var m *istiosecurity.Match
	seen := map[policy.Field]bool{}
	for _, one := range c {
		if len(one.Values)+len(one.Not) == 0 {
			continue
		}
		field := one.Field
		if field == policy.FieldTrustDomain {
			field = policy.FieldPrincipal // a trust domain becomes a prefix of the principal
		}
		if m == nil || seen[field] {
			m = &istiosecurity.Match{}
			out = append(out, &istiosecurity.Rules{Matches: []*istiosecurity.Match{m}})
			clear(seen)
		}
		seen[field] = true
		r.put(m, one)
	}
	return out
}

// put sets the field of m that a match tests. That field must still be empty.
func (r *renderer) put(m *istiosecurity.Match, one policy.Match) {
	switch one.Field {
	case policy.FieldPrincipal:
		m.Principals = texts(one.Values)
		m.NotPrincipals = texts(one.Not)
	case policy.FieldTrustDomain:
		m.Principals = r.ofDomains(one, one.Values)
		m.NotPrincipals = r.ofDomains(one, one.Not)
	case policy.FieldNamespace:
		m.Namespaces = texts(one.Values)
		m.NotNamespaces = texts(one.Not)
	case policy.FieldServiceAccount:
		m.ServiceAccounts = accounts(one.Values)
		m.NotServiceAccounts = accounts(one.Not)
	case policy.FieldSourceIP:
		m.SourceIps = addresses(one.Values)
		m.NotSourceIps = addresses(one.Not)
	case policy.FieldDestinationIP:
		m.DestinationIps = addresses(one.Values)
		m.NotDestinationIps = addresses(one.Not)
	case policy.FieldPort:
		m.DestinationPorts = ports(one.Values)
		m.NotDestinationPorts = ports(one.Not)
	}
}

func texts(values []policy.Value) []*istiosecurity.StringMatch {
	var out []*istiosecurity.StringMatch
	for _, v := range values {
		switch v.Type {
		case policy.Exact:
			out = append(out, &istiosecurity.StringMatch{MatchType: &istiosecurity.StringMatch_Exact{Exact: v.Text}})
		case policy.Prefix:
			out = append(out, prefix(v.Text))
		case policy.Suffix:
			out = append(out, &istiosecurity.StringMatch{MatchType: &istiosecurity.StringMatch_Suffix{Suffix: v.Text}})
		case policy.Present:
			out = append(out, presence())
		}
	}
	return out
}

func prefix(s string) *istiosecurity.StringMatch {
	return &istiosecurity.StringMatch{MatchType: &istiosecurity.StringMatch_Prefix{Prefix: s}}
}

func presence() *istiosecurity.StringMatch {
	return &istiosecurity.StringMatch{MatchType: &istiosecurity.StringMatch_Presence{Presence: &emptypb.Empty{}}}
}

// never returns a match that no principal satisfies: a SPIFFE ID does not begin with a slash.
func never() *istiosecurity.StringMatch { return prefix("/") }

// ofDomains expresses trust domains as principal prefixes. A trust domain suffix falls in the middle of a principal, so
// it expands to the known domains that have that suffix.
func (r *renderer) ofDomains(m policy.Match, values []policy.Value) []*istiosecurity.StringMatch {
	var out []*istiosecurity.StringMatch
	for _, v := range values {
		switch v.Type {
		case policy.Exact:
			out = append(out, prefix(v.Text+"/"))
		case policy.Prefix:
			out = append(out, prefix(v.Text))
		case policy.Present:
			out = append(out, presence())
		case policy.Suffix:
			n := len(out)
			for _, d := range r.domains {
				if strings.HasSuffix(d, v.Text) {
					out = append(out, prefix(d+"/"))
				}
			}
			what := "no known trust domain"
			if len(out) > n {
				what = "the known ones: " + strings.Join(r.domains, ", ")
			}
			r.problems = append(r.problems, policy.Problem{Field: m.At,
				Message: "ztunnel cannot match a trust domain suffix, so *" + v.Text + " expands to " + what})
		}
	}
	if len(values) > 0 && len(out) == 0 {
		out = append(out, never())
	}
	return out
}

func accounts(values []policy.Value) []*istiosecurity.ServiceAccountMatch {
	return collect.Map(values, func(v policy.Value) *istiosecurity.ServiceAccountMatch {
		ns, sa, _ := strings.Cut(v.Text, "/")
		return &istiosecurity.ServiceAccountMatch{Namespace: ns, ServiceAccount: sa}
	})
}

func addresses(values []policy.Value) []*istiosecurity.Address {
	return collect.Map(values, func(v policy.Value) *istiosecurity.Address {
		return &istiosecurity.Address{Address: v.Net.Addr().AsSlice(), Length: uint32(v.Net.Bits())}
	})
}

func ports(values []policy.Value) []uint32 {
	return collect.Map(values, func(v policy.Value) uint32 { return uint32(v.Number) })
}
