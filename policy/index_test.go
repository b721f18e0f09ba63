package policy

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/trust"
)

// TestIndexAgreesWithScan checks First and All of an indexed layer against trying every rule.
func TestIndexAgreesWithScan(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	word := func() string { return []string{"a", "b", "ab"}[r.IntN(3)] }
	text := func(s string) []Value {
		return []Value{StringValue([]string{s, s, s[:len(s)-1] + "*", "*" + s[1:], "*"}[r.IntN(5)])}
	}
	address := func() netip.Addr { return netip.AddrFrom4([4]byte{10, byte(r.IntN(3)), 0, 0}) }
	matches := []func() Match{
		func() Match { return Match{Field: FieldPrincipal, Values: text("td/ns/" + word() + "/sa/a")} },
		func() Match { return Match{Field: FieldNamespace, Values: text(word())} },
		func() Match { return Match{Field: FieldAudience, Values: text(word())} },
		func() Match { return Match{Field: FieldRequestPrincipal, Values: text(word() + "/" + word())} },
		func() Match { return Match{Field: FieldClaim, Key: []string{"x", word()}, Values: text(word())} },
		func() Match {
			return Match{Field: FieldHeader, Key: []string{fmt.Sprint("h", r.IntN(9))}, Values: text(word())}
		},
		func() Match { return Match{Field: FieldHeader, Key: []string{":authority"}, Values: text(word())} },
		func() Match {
			template := []string{"/%s/{*}", "/{*}/%s", "/{**}/%s", "/%s/{**}"}[r.IntN(4)]
			return Match{Field: FieldPath, Values: []Value{{Type: Template, Text: fmt.Sprintf(template, word())}}}
		},
		func() Match {
			return Match{Field: FieldDestinationIP, Values: []Value{{Type: Network, Net: netip.PrefixFrom(address(), 16)}}}
		},
	}
	for range 40 {
		var l RuleLayer
		for i := range 60 {
			l.Add(CompileRules(0, i, Rule{When: Clause{matches[r.IntN(len(matches))](), matches[r.IntN(len(matches))]()}}))
		}
		l.Build()
		for range 50 {
			id, err := trust.ParseID("spiffe://td/" + []string{"", "x/"}[r.IntN(2)] + "ns/" + word() + "/sa/a")
			if err != nil {
				t.Fatal(err)
			}
			q := Query{Capability: HTTP, Destination: netip.AddrPortFrom(address(), 80), Peer: Peer{ID: id},
				Request: &Request{Host: word(), Path: "/" + word() + "/" + word(),
					Headers: map[string][]string{fmt.Sprint("h", r.IntN(9)): {word(), word()}},
					Claims: map[string]any{"iss": word(), "sub": word(), "aud": []any{word(), word()},
						"x": map[string]any{word(): []string{word()}}}}}
			var f Facts
			f.Read(&q, RuleScope{})
			var want []int
			for i := range l.rules {
				if l.rules[i].Matches(&f) {
					want = append(want, i)
				}
			}
			if got := l.All(&f); !slices.Equal(got, want) {
				t.Fatalf("%+v: All is %v, want %v", q.Request, got, want)
			}
			if first := l.First(&f); (first == nil) != (want == nil) || (first != nil && first.Index != want[0]) {
				t.Fatalf("%+v: First is %+v, want the first of %v", q.Request, first, want)
			}
		}
	}
}
