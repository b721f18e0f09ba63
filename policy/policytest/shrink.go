package policytest

import (
	"slices"

	"github.com/chancery-project/chancery/policy"
)

// Shrink removes parts of a set for as long as differs reports that it still shows the difference.
func Shrink(s *policy.Set, differs func(*policy.Set) bool) *policy.Set {
	for {
		smaller := slices.IndexFunc(candidates(s), differs)
		if smaller < 0 {
			return s
		}
		s = candidates(s)[smaller]
	}
}

// candidates returns every set that has one part less than s.
func candidates(s *policy.Set) (all []*policy.Set) {
	with := func(change func(*policy.Set)) {
		c := *s
		change(&c)
		all = append(all, &c)
	}
	if len(s.Requests) > 0 {
		with(func(c *policy.Set) { c.Requests = nil })
	}
	if s.Peer.Mode != policy.Permissive || len(s.Peer.Ports) > 0 {
		with(func(c *policy.Set) { c.Peer = policy.PeerModes{Mode: policy.Permissive} })
	}
	for i, a := range s.Authorizations {
		with(func(c *policy.Set) { c.Authorizations = without(s.Authorizations, i) })
		for _, rules := range fewerRules(a.Rules) {
			b := *a
			b.Rules = rules
			with(func(c *policy.Set) {
				c.Authorizations = slices.Clone(s.Authorizations)
				c.Authorizations[i] = &b
			})
		}
	}
	return all
}

func without[T any](of []T, i int) []T { return slices.Delete(slices.Clone(of), i, i+1) }

// fewerRules returns every list that lacks one rule, or one part of a rule. It keeps at least one rule.
func fewerRules(rules []policy.Rule) (all [][]policy.Rule) {
	for i, r := range rules {
		if len(rules) > 1 {
			all = append(all, without(rules, i))
		}
		replace := func(r policy.Rule) {
			c := slices.Clone(rules)
			c[i] = r
			all = append(all, c)
		}
		for _, from := range fewerClauses(r.From) {
			replace(policy.Rule{From: from, To: r.To, When: r.When})
		}
		for _, to := range fewerClauses(r.To) {
			replace(policy.Rule{From: r.From, To: to, When: r.When})
		}
		for _, when := range fewerMatches(r.When) {
			replace(policy.Rule{From: r.From, To: r.To, When: when})
		}
	}
	return all
}

// fewerClauses returns every list that lacks one clause, or one part of a clause.
func fewerClauses(clauses []policy.Clause) (all [][]policy.Clause) {
	for i, c := range clauses {
		all = append(all, without(clauses, i))
		for _, fewer := range fewerMatches(c) {
			if len(fewer) > 0 {
				of := slices.Clone(clauses)
				of[i] = fewer
				all = append(all, of)
			}
		}
	}
	return all
}

// fewerMatches returns every clause that lacks one match, or one value of a match. A match keeps at least one value.
func fewerMatches(c policy.Clause) (all []policy.Clause) {
	for i, m := range c {
		all = append(all, without(c, i))
		for j := range m.Values {
			if len(m.Values)+len(m.Not) > 1 {
				n := slices.Clone(c)
				n[i].Values = without(m.Values, j)
				all = append(all, n)
			}
		}
		for j := range m.Not {
			if len(m.Values)+len(m.Not) > 1 {
				n := slices.Clone(c)
				n[i].Not = without(m.Not, j)
				all = append(all, n)
			}
		}
	}
	return all
}
