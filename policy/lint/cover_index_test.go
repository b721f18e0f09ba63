package lint

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/policytest"
)

func TestCoverIndexMissesNoRule(t *testing.T) {
	tokens, err := policytest.NewTokens(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	r := rand.New(rand.NewPCG(policytest.Seed(t), 1))
	g := policytest.New(policytest.Seed(t), policy.HTTP, tokens, 1)
	var rules []ready
	for range 100 {
		c, err := g.Composite(1)
		if err != nil {
			t.Fatal(err)
		}
		relate(r, c.Set)
		l := &linter{Input: Input{Mesh: c.Set.Mesh}, seen: map[Finding]bool{}}
		for _, a := range c.Set.Authorizations {
			if a.Broken == "" {
				rules = append(rules, l.ready(a)...)
			}
		}
	}
	index := newCoverIndex(rules)
	covering := 0
	for i := range rules {
		candidates := slices.Concat(index.candidates(&rules[i])...)
		for j := range rules {
			if j == i || !rules[j].hides(&rules[i], true) {
				continue
			}
			if covering++; !slices.Contains(candidates, j) {
				t.Fatalf("%+v covers %+v, but is no candidate", rules[j].seen[0], rules[i].seen[0])
			}
		}
	}
	if covering < 100 {
		t.Errorf("only %d covering pairs", covering)
	}
}
