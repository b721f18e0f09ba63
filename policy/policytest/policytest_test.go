package policytest_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/policytest"
)

// TestShrink checks that Shrink removes everything that the predicate does not need, and leaves its input unchanged.
func TestShrink(t *testing.T) {
	tokens, err := policytest.NewTokens(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	g := policytest.New(1, policy.HTTP, tokens, 77)
	shrunk := 0
	for range 50 {
		c, err := g.Composite(1)
		if err != nil {
			t.Fatal(err)
		}
		before, err := c.Set.Encode()
		if err != nil {
			t.Fatal(err)
		}
		denies := func(s *policy.Set) bool {
			return slices.ContainsFunc(s.Authorizations, func(a *policy.Authorization) bool { return a.Action == policy.Deny && len(a.Rules) > 0 })
		}
		if !denies(c.Set) {
			continue
		}
		small := policytest.Shrink(c.Set, denies)
		if len(small.Authorizations) != 1 || len(small.Authorizations[0].Rules) != 1 || len(small.Requests) != 0 {
			t.Errorf("%s: %d policies are left", c.Name, len(small.Authorizations))
		}
		if r := small.Authorizations[0].Rules[0]; len(r.From)+len(r.To)+len(r.When) != 0 {
			t.Errorf("%s: what is left is %+v", c.Name, r)
		}
		if after, err := c.Set.Encode(); err != nil || string(after) != string(before) {
			t.Fatalf("%s: the set itself was changed", c.Name)
		}
		shrunk++
	}
	if shrunk < 10 {
		t.Errorf("only %d sets deny anything", shrunk)
	}
}

// TestSeed checks that the same seed generates the same policies and requests. Tokens differ, because their keys are
// random.
func TestSeed(t *testing.T) {
	draw := func() (all []string) {
		tokens, err := policytest.NewTokens(time.Unix(1<<30, 0))
		if err != nil {
			t.Fatal(err)
		}
		g := policytest.New(3, policy.TCP, tokens, 77)
		for range 20 {
			c, err := g.Composite(5)
			if err != nil {
				t.Fatal(err)
			}
			for _, a := range c.Set.Authorizations {
				all = append(all, fmt.Sprintf("%+v", *a))
			}
			for _, q := range c.Queries {
				all = append(all, q.String())
			}
		}
		return all
	}
	one := draw()
	two := draw()
	if !slices.Equal(one, two) {
		t.Error("one seed made two different lists")
	}
}
