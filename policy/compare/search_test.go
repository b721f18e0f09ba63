package compare

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

func document(name, action, rule string) string {
	return fmt.Sprintf("---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: %s, "+
		"namespace: shop}, spec: {action: %s, rules: [%s]}}\n", name, action, rule)
}

// The search once stopped at 2,000 requests, 2,000 peers and 64 ports.
func TestOneChangeAmongThousands(t *testing.T) {
	for rule, want := range map[string]string{
		`{to: [{operation: {methods: [GET, POST], paths: ["/a%d/*"]}}]}`:                         "/a12099/x",
		`{from: [{source: {principals: ["td/ns/a/sa/s%d"]}}]}`:                                   "td/ns/a/sa/s12099",
		`{to: [{operation: {ports: ["%d"]}}]}`:                                                   ":12099",
		`{when: [{key: "request.headers[h%d]", values: [v]}]}`:                                   "h12099=v",
		`{from: [{source: {namespaces: [n%[1]d]}}], to: [{operation: {paths: ["/{*}/%[1]d"]}}]}`: "ns/n12099/",
	} {
		var b strings.Builder
		for i := 10_000; i < 12_099; i += 100 {
			var rules []string
			for j := i; j < min(i+100, 12_099); j++ {
				rules = append(rules, fmt.Sprintf(rule, j))
			}
			b.WriteString(document(fmt.Sprint("p", i), "ALLOW", strings.Join(rules, ",")))
		}
		before := effective(t, cart(), b.String()+document("z", "ALLOW", fmt.Sprintf(rule, 12_099)))
		after := *before.Set()
		after.Authorizations = after.Authorizations[:len(after.Authorizations)-1]
		r, err := Run(t.Context(), []Pair{{cart(), before, prepared(t, &after)}},
			Options{Own: before.Aliases().Own(), MaxSteps: 100_000})
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Changes) == 0 || len(r.Incomplete) > 0 {
			t.Errorf("%s: %d changes, incomplete: %v", rule, len(r.Changes), r.Incomplete)
		}
		for _, c := range r.Changes {
			if got := fmt.Sprintf("%s :%d %s", c.Peer, c.Port, c.Probe.String()); !strings.Contains(got, want) {
				t.Errorf("%s: changed %s, want %s", rule, got, want)
			}
		}
	}
}

// Each DENY overlaps one ALLOW prefix and no template, although no single part of the path shows both.
func TestStepsGrowLinearly(t *testing.T) {
	const n = 200
	policies := func(version int) string {
		var allows, denials []string
		for i := range n {
			to := func(path string) string { return fmt.Sprintf(`{to: [{operation: {paths: ["`+path+`"]}}]}`, version, i) }
			allows = append(allows, to("/v%d/a%d/*"), to("/v%d/{*}/b%d"))
			denials = append(denials, to("/v%d/a%d/admin*"))
		}
		return allow(strings.Join(allows, ",")) + document("d", "DENY", strings.Join(denials, ","))
	}
	r := diff(t, cart(), policies(1), policies(2), Options{MaxSteps: 400 * n})
	if len(r.Incomplete) > 0 || r.Changed[policy.Denied].Requests < 2*n {
		t.Errorf("incomplete: %v, changed: %v", r.Incomplete, r.Changed)
	}
}

// TestHiddenChanges covers changes that the first value of each field does not show.
func TestHiddenChanges(t *testing.T) {
	to := func(fields string) string { return "{to: [{operation: {" + fields + "}}]}" }
	from := func(fields string) string { return "{from: [{source: {" + fields + "}}]}" }
	for _, c := range []struct{ before, after string }{
		{allow(from(`ipBlocks: [10.0.0.0/8]`)), allow(from(`ipBlocks: [10.0.0.0/16]`))},
		{allow(to(`paths: ["/a/*"]`)), allow(to(`paths: ["/a/{*}"]`))},
		{allow(to(`paths: ["/a*"]`)), allow(to(`paths: ["/ax*"]`))},
		{allow(to(`paths: ["/a*"]`)), allow(to(`paths: ["/a*"], notPaths: ["*.php"]`)) + document("b", "ALLOW", to(`paths: ["/a*"], methods: [GET]`))},
		{allow(from(`principals: ["*/sa/a"]`)), allow(from(`principals: ["*/sa/b"]`))},
		{allow(`{when: [{key: "request.headers[:method]", values: [PUT]}]}`), allow("")},
		{allow(to(`paths: [/a]`)), allow(to(`paths: [/a]`)) + document("d", "DENY", to(`methods: [DELETE]`))},
		{allow(to(`methods: [GET]`)), allow(to(`methods: [GET]`)) + document("b", "ALLOW", to(`paths: [/a]`))},
	} {
		for _, sides := range [][2]string{{c.before, c.after}, {c.after, c.before}} {
			if r := diff(t, cart(), sides[0], sides[1], Options{}); len(r.Changes) == 0 {
				t.Errorf("no change found from\n%sto\n%s", sides[0], sides[1])
			}
		}
	}
}

func TestStepLimitIsReported(t *testing.T) {
	before := allow(`{to: [{operation: {paths: [/a, /b, /c]}}]}`)
	after := allow(`{to: [{operation: {paths: [/d]}}]}`)
	whole := diff(t, cart(), before, after, Options{})
	for steps := 1; steps < 300; steps += 7 {
		r := diff(t, cart(), before, after, Options{MaxSteps: steps})
		if len(r.Changes) < len(whole.Changes) && !slices.Equal(r.Incomplete, []string{"shop/cart"}) {
			t.Errorf("%d steps found %d of %d changes, but are not incomplete", steps, len(r.Changes), len(whole.Changes))
		}
	}
}

// TestAgainstCrossProduct removes a rule from random sets. The search must report exactly the peers and ports for which
// its requests change, and must find a change if any rule's request from any peer to any port shows one.
func TestAgainstCrossProduct(t *testing.T) {
	tokens, err := policytest.NewTokens(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	own, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel} {
		g := policytest.New(1, capability, tokens, 1)
		random := rand.New(rand.NewPCG(1, 2))
		changed := 0
		for range 80 {
			c, err := g.Composite(1)
			if err != nil {
				t.Fatal(err)
			}
			p := Pair{Workload: &workloads.Workload{Workload: c.Set.Workload}}
			p.Old = prepared(t, c.Set)
			p.New = prepared(t, withoutRule(c.Set, random))
			o := Options{Own: own, Peers: policytest.IDs(), Capability: capability, Max: 1 << 30, MaxPair: 1 << 30}
			if crossCheck(t, p, o) {
				changed++
			}
		}
		if changed < 10 {
			t.Errorf("%s: only %d sets changed", capability, changed)
		}
	}
}

func prepared(t *testing.T, s *policy.Set) *policy.Effective {
	t.Helper()
	e, err := policy.NewEffective(s)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func withoutRule(s *policy.Set, random *rand.Rand) *policy.Set {
	out := *s
	i := random.IntN(len(s.Authorizations))
	a := *s.Authorizations[i]
	a.Rules = a.Rules[min(1, len(a.Rules)):]
	out.Authorizations = slices.Clone(s.Authorizations)
	out.Authorizations[i] = &a
	return &out
}

func crossCheck(t *testing.T, p Pair, o Options) (changed bool) {
	t.Helper()
	r, err := Run(t.Context(), []Pair{p}, o)
	if err != nil || len(r.Incomplete) > 0 {
		t.Fatal(err, r)
	}
	set := p.Old.Set()
	peers := witness.Peers(o.Own, o.Peers, set)
	ports := witness.Ports(nil, set)
	differing := func(probe witness.Probe) (n int) {
		for _, port := range ports {
			for _, peer := range peers {
				if q := probe.Query(o.Capability, port, peer, set.Requests); p.Old.Decide(q).Outcome != p.New.Decide(q).Outcome {
					n++
				}
			}
		}
		return n
	}
	counts := map[string]int{}
	probes := map[string]witness.Probe{}
	for _, c := range r.Changes {
		counts[c.Probe.String()]++
		probes[c.Probe.String()] = c.Probe
	}
	if len(r.Changes) == 0 {
		all, _ := witness.Probes(set)
		for _, probe := range all {
			probes[probe.String()] = probe
		}
	}
	for key, probe := range probes {
		if want := differing(probe); counts[key] != want {
			text, _ := policytest.YAML(set)
			after, _ := policytest.YAML(p.New.Set())
			t.Fatalf("%s: %s: %d changes, want %d, from\n%s\nto\n%s", o.Capability, key, counts[key], want, text, after)
		}
	}
	return len(r.Changes) > 0
}
