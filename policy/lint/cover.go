package lint

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
)

// This file finds rules that have no effect because another rule covers them: it matches everything that they match. A
// way of a rule is one combination of a from clause, a to clause and its when conditions; see combos.

// maxCombos limits the ways in which a rule can match. A rule with more is not compared, which is reported.
const maxCombos = 256

// ready is a rule that has been prepared for comparison.
type ready struct {
	policy *policy.Authorization
	index  int // in policy.Rules
	// seen holds, per enforcer, the ways in which the rule matches; nil if it never does.
	seen [len(enforcers)][]policy.Clause
}

// enforcers lists all kinds, because a policy does not say which will enforce it. An invisible field widens or drops a
// rule, so a rule that is covered on one enforcer may matter on another.
var enforcers = [...]policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel}

// covered finds rules that have no effect because others match everything that they match.
func (l *linter) covered(all []*policy.Authorization) {
	var rules []ready
	for _, a := range all {
		if !a.DryRun && a.Action != policy.Custom && a.Action != policy.Audit {
			rules = append(rules, l.ready(a)...)
		}
	}
	index := newCoverIndex(rules)
	for i := range rules {
		first := len(rules)
		for _, list := range index.candidates(&rules[i]) {
			for _, j := range list {
				if j >= first {
					break
				}
				if j != i && rules[j].hides(&rules[i], j < i) {
					first = j
				}
			}
		}
		if first < len(rules) {
			l.coveredBy(&rules[i], &rules[first])
		}
	}
}

// ready returns a policy's rules as enforcers see them, without invisible fields and with aliases expanded. Without the
// expansion, "*.td" would seem wider than "old.td", which also matches the domains that it is an alias of.
func (l *linter) ready(a *policy.Authorization) []ready {
	e, err := policy.NewEffective(&policy.Set{Workload: policy.Workload{Namespace: a.Ref.Namespace}, Mesh: l.Mesh,
		Peer: policy.PeerModes{Mode: policy.Permissive}, Authorizations: []*policy.Authorization{l.Mesh.Follow(a)}})
	if err != nil {
		return nil // building the workload's set reports the error
	}
	tooMany := func(index int) bool { return len(a.Rules[index].From)*len(a.Rules[index].To) > maxCombos }
	all := make([]ready, len(a.Rules))
	for i := range all {
		all[i] = ready{policy: a, index: i}
		if tooMany(i) {
			l.add(NotCompared, a.Ref, fmt.Sprintf("spec.rules[%d]", i), fmt.Sprintf(
				"it has more than %d combinations of from and to, so %s and %s skip it; split the rule",
				maxCombos, Shadowed, AllowDenied))
		}
	}
	for c, capability := range enforcers {
		policies, _ := e.For(capability)
		for _, p := range policies {
			for _, r := range p.Rules {
				if !tooMany(r.Index) {
					all[r.Index].seen[c] = combos(r.Rule)
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(r ready) bool { return tooMany(r.index) })
}

// over reports whether o matches everything that r matches, on every enforcer.
func (o *ready) over(r *ready) bool {
	for c := range enforcers {
		if r.seen[c] != nil && !covers(o.seen[c], r.seen[c]) {
			return false
		}
	}
	return true
}

// hides reports whether o makes r useless: o has the same action or is a DENY, applies to all of r's workloads, and
// matches everything that r matches. Of two equivalent rules, only the earlier one hides the other. earlier says that o
// comes before r.
func (o *ready) hides(r *ready, earlier bool) bool {
	same := o.policy.Action == r.policy.Action
	if (!same && o.policy.Action != policy.Deny) || !wider(o.policy.Target, r.policy.Target) || !o.over(r) {
		return false
	}
	return !same || earlier || !wider(r.policy.Target, o.policy.Target) || !r.over(o)
}

// coveredBy reports that rule o hides rule r.
func (l *linter) coveredBy(r, o *ready) {
	field := fmt.Sprintf("spec.rules[%d]", r.index)
	by := fmt.Sprintf("rule %d of %s", o.index, o.policy.Ref)
	if o.policy == r.policy {
		by = fmt.Sprintf("rule %d", o.index)
	}
	if o.policy.Action != r.policy.Action {
		l.add(AllowDenied, r.policy.Ref, field, "it allows nothing: "+by+" denies everything that it matches")
		return
	}
	l.add(Shadowed, r.policy.Ref, field, "it has no effect: "+by+" matches everything that it matches")
}

// wider reports whether a applies to every workload that b applies to.
func wider(a, b policy.Target) bool {
	if (a.Namespace != "" && a.Namespace != b.Namespace) || !slices.Equal(a.Refs, b.Refs) {
		return false
	}
	if len(a.Refs) > 0 {
		return maps.Equal(a.Labels, b.Labels)
	}
	return a.Selects(b.Labels)
}

// covers reports whether every way of b is matched by a way of a. It may return a false negative.
func covers(a, b []policy.Clause) bool {
	for _, way := range b {
		if !slices.ContainsFunc(a, func(c policy.Clause) bool { return implied(c, way) }) {
			return false
		}
	}
	return len(b) > 0
}

// implied reports whether every request that matches way also matches the clause a.
func implied(a, way policy.Clause) bool {
	for i := range a {
		if !slices.ContainsFunc(way, func(m policy.Match) bool { return narrower(&m, &a[i]) }) {
			return false
		}
	}
	return true
}

// narrower reports whether w matches everything that m matches: m includes no more than w, and excludes no less.
func narrower(m, w *policy.Match) bool {
	if m.Field != w.Field || !slices.Equal(m.Key, w.Key) {
		return false
	}
	included := len(w.Values) == 0 || (len(m.Values) > 0 && allWithin(m.Field, m.Values, w.Values))
	return included && allWithin(m.Field, w.Not, m.Not)
}

// allWithin reports whether each of the values is within one of the wider ones.
func allWithin(f policy.Field, values, wider []policy.Value) bool {
	for _, v := range values {
		if !slices.ContainsFunc(wider, func(w policy.Value) bool { return fieldWithin(f, v, w) }) {
			return false
		}
	}
	return true
}

// fieldWithin reports whether everything that fits v also fits w, given the field that they are values of.
func fieldWithin(f policy.Field, v, w policy.Value) bool {
	if f != policy.FieldRequestPrincipal {
		return within(v, w)
	}
	issuer, subject := v.RequestPrincipal() // compared one by one: "https://a*" is about an issuer named "https:/"
	widerIssuer, widerSubject := w.RequestPrincipal()
	return within(issuer, widerIssuer) && within(subject, widerSubject)
}

// within reports whether everything that fits v also fits w.
func within(v, w policy.Value) bool {
	if w.Type != policy.Present && ((v.AnyCase && !w.AnyCase) || (v.AnyPort && !w.AnyPort && w.Type != policy.Prefix)) {
		return false
	}
	if w.AnyPort && !v.AnyPort {
		v = v.WithAnyPort()
	}
	if w.AnyCase {
		v.AnyCase = true
		v.Text = strings.ToLower(v.Text)
		w.Text = strings.ToLower(w.Text)
	}
	if v == w {
		return true
	}
	switch w.Type {
	case policy.Present:
		return v.Type != policy.Network && v.Type != policy.Port && (v.Type != policy.Exact || v.Text != "")
	case policy.Prefix:
		return (v.Type == policy.Exact || v.Type == policy.Prefix) && strings.HasPrefix(v.Text, w.Text)
	case policy.Suffix:
		return (v.Type == policy.Exact || v.Type == policy.Suffix) && strings.HasSuffix(v.Text, w.Text)
	case policy.Network:
		return v.Type == policy.Network && w.Net.Bits() <= v.Net.Bits() && w.Net.Contains(v.Net.Addr())
	}
	return false
}
