package lint

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/compare"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// related returns a variation of rule that is narrower, wider, or neither.
func related(r *rand.Rand, rule policy.Rule, others []policy.Match) policy.Rule {
	rule = policy.Rule{From: copied(rule.From), To: copied(rule.To), When: copied([]policy.Clause{rule.When})[0]}
	for range 1 + r.IntN(2) {
		switch r.IntN(6) {
		case 0: // add a condition
			if len(others) > 0 {
				rule.When = append(rule.When, copied([]policy.Clause{{others[r.IntN(len(others))]}})[0]...)
			}
		case 1: // remove a condition
			if n := len(rule.When); n > 0 {
				i := r.IntN(n)
				rule.When = slices.Delete(rule.When, i, i+1)
			}
		case 2: // remove an alternative
			for _, c := range []*[]policy.Clause{&rule.From, &rule.To} {
				if n := len(*c); n > 1 {
					i := r.IntN(n)
					*c = slices.Delete(*c, i, i+1)
				}
			}
		default: // change a value
			clauses := slices.Concat(rule.From, rule.To, []policy.Clause{rule.When})
			if c := clauses[r.IntN(len(clauses))]; len(c) > 0 {
				revalue(r, &c[r.IntN(len(c))])
			}
		}
	}
	return rule
}

func copied(all []policy.Clause) (out []policy.Clause) {
	for _, c := range all {
		var one policy.Clause
		for _, m := range c {
			m.Values = slices.Clone(m.Values)
			m.Not = slices.Clone(m.Not)
			one = append(one, m)
		}
		out = append(out, one)
	}
	return out
}

// revalue removes or widens one of a match's values.
func revalue(r *rand.Rand, m *policy.Match) {
	list := &m.Values
	if len(m.Not) > 0 && (len(m.Values) == 0 || r.IntN(2) == 0) {
		list = &m.Not
	}
	if len(*list) == 0 {
		return
	}
	i := r.IntN(len(*list))
	v := &(*list)[i]
	switch n := r.IntN(5); {
	case n == 0 && len(m.Values)+len(m.Not) > 1:
		*list = slices.Delete(*list, i, i+1)
	case v.Type == policy.Exact && len(v.Text) > 2 && m.Field != policy.FieldServiceAccount:
		if half := len(v.Text) / 2; n == 1 {
			*v = policy.Value{Type: policy.Prefix, Text: v.Text[:half]}
		} else if n == 2 {
			*v = policy.Value{Type: policy.Suffix, Text: v.Text[half:]}
		} else if n == 3 {
			*v = policy.Value{Type: policy.Present}
		}
	case v.Type == policy.Network && v.Net.Bits() > 8:
		*v = policy.Value{Type: policy.Network, Net: v.Net}
		if p, err := v.Net.Addr().Prefix(v.Net.Bits() - 8); err == nil {
			v.Net = p
		}
	}
}

// without returns a copy of the set without the given rules. The remaining rules are renumbered.
func without(s *policy.Set, gone map[policy.Ref][]int) *policy.Set {
	out := *s
	out.Authorizations = nil
	for _, a := range s.Authorizations {
		one := *a
		one.Rules = nil
		for i, r := range a.Rules {
			if !slices.Contains(gone[a.Ref], i) {
				one.Rules = append(one.Rules, r)
			}
		}
		out.Authorizations = append(out.Authorizations, &one)
	}
	return &out
}

// ruleOf returns the index of the rule that a finding names.
func ruleOf(t *testing.T, f Finding) int {
	t.Helper()
	text, ok := strings.CutPrefix(f.Field, "spec.rules[")
	n, err := strconv.Atoi(strings.TrimSuffix(text, "]"))
	if !ok || err != nil {
		t.Fatalf("%+v names no rule", f)
	}
	return n
}

// TestWhatIsSaidToDecideNothingDoesNot checks, for random policy sets, that removing the rules reported as shadowed or
// as allowing nothing changes no decision. Rules are removed singly and all together, and both random requests and
// requests derived from the rules are compared.
func TestWhatIsSaidToDecideNothingDoesNot(t *testing.T) {
	tokens, err := policytest.NewTokens(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	own, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	sets := 250
	if testing.Short() {
		sets = 60
	}
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel} {
		r := rand.New(rand.NewPCG(policytest.Seed(t), uint64(len(capability))))
		g := policytest.New(policytest.Seed(t), capability, tokens, 1)
		found := map[string]int{}
		decided := 0
		for range sets {
			c, err := g.Composite(40)
			if err != nil {
				t.Fatal(err)
			}
			relate(r, c.Set)
			l := &linter{Input: Input{Mesh: c.Set.Mesh}, source: map[policy.Ref]string{}, seen: map[Finding]bool{}}
			l.covered(slices.DeleteFunc(slices.Clone(c.Set.Authorizations), func(a *policy.Authorization) bool { return a.Broken != "" }))
			all := map[policy.Ref][]int{}
			var removed []map[policy.Ref][]int
			for _, f := range l.found {
				n := ruleOf(t, f)
				found[f.ID]++
				all[f.Ref] = append(all[f.Ref], n)
				removed = append(removed, map[policy.Ref][]int{f.Ref: {n}})
			}
			if len(removed) == 0 {
				continue
			}
			before, err := policy.NewEffective(c.Set)
			if err != nil {
				t.Fatal(err)
			}
			for i, gone := range append(removed, all) {
				after, err := policy.NewEffective(without(c.Set, gone))
				if err != nil {
					t.Fatal(err)
				}
				said := "all of them"
				if i < len(l.found) {
					said = l.found[i].ID + ": " + l.found[i].Message
				}
				complain := func(q any) {
					text, _ := policytest.YAML(c.Set)
					t.Fatalf("%s: without rules %v (%s) %+v is decided otherwise, of\n%s", capability, gone, said, q, text)
				}
				for _, q := range c.Queries {
					decided++
					if before.Decide(q.Query).Outcome != after.Decide(q.Query).Outcome {
						complain(q)
					}
				}
				w := &workloads.Workload{Workload: c.Set.Workload, Ports: []workloads.Port{{Number: policytest.Ports[0]}, {Number: policytest.Ports[1]}}}
				out, err := compare.Run(t.Context(), []compare.Pair{{Workload: w, Old: before, New: after}}, compare.Options{Own: own, Peers: policytest.IDs(), Capability: capability})
				if err != nil {
					t.Fatal(err)
				}
				if decided += out.Tried; len(out.Changes) > 0 {
					complain(out.Changes[0])
				}
			}
		}
		t.Logf("%s: %d shadowed, %d allow nothing; %d decisions are as they were", capability, found[Shadowed], found[AllowDenied], decided)
		if found[Shadowed] < sets/10 || found[AllowDenied] < sets/50 {
			t.Errorf("%s: too few: %v of %d sets", capability, found, sets)
		}
	}
}

// relate inserts variations of a set's existing rules into its policies.
func relate(r *rand.Rand, s *policy.Set) {
	var rules []policy.Rule
	var matches []policy.Match
	for _, a := range s.Authorizations {
		if a.Action == policy.Custom {
			continue
		}
		for _, one := range a.Rules {
			rules = append(rules, one)
			matches = append(matches, one.When...)
		}
	}
	if len(rules) == 0 {
		return
	}
	for _, a := range s.Authorizations {
		if a.Action == policy.Custom || a.Broken != "" || len(a.Rules) == 0 {
			continue
		}
		for range r.IntN(3) {
			a.Rules = slices.Insert(slices.Clone(a.Rules), r.IntN(len(a.Rules)+1), related(r, rules[r.IntN(len(rules))], matches))
		}
	}
}
