package istio

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
)

// stricter matches the errors for which this parser rejects objects that Istio's validation accepts. Istio's CRD
// schemas reject most of them. The rest would never match, would be rejected by Envoy, or cannot be expressed in the
// model.
var stricter = regexp.MustCompile(`^(metadata\.[^:]*: |` + strings.Join([]string{
	`[^:]*: is an unknown field; `, // Istio drops the field; an API server drops or rejects it
	`[^:]*: is (null|a string|a number|a list|an object|true|false); it should be `, // where Istio's reader is lenient
	`[^:]*: has \d+ (bytes|entries|labels); at most `, `[^:]*: has \d+ bytes; a label has at most 63`,
	`spec\.rules\[\d+\]\.(from|to): is empty; `, // Istio also rejects this when it detects it
	`[^:]*\.serviceAccounts: cannot be combined with `,
	`spec\.jwtRules\[\d+\]: only one of jwks and jwksUri `,
	`spec\.jwtRules\[\d+\]\.(jwksUri|jwks_uri|issuer|timeout|outputPayloadToHeader|spaceDelimitedClaims\[\d+\]|fromHeaders\[\d+\]\.name|jwks): `,
	`spec\.rules\[\d+\]\.when\[\d+\]\.key: `,
	`[^:]*\.(namespaces|notNamespaces|values|notValues)\[\d+\]: .* (has a \* that is not a single|contains a /, |matches a list entry)`,
	`[^:]*: .* (is an IPv4-mapped IPv6 address|is not an IP address or CIDR range)`, // IPv6 zones
	`[^:]*\.(paths|notPaths)\[\d+\]: .* should start with /`,
	`spec\.(targetRef|targetRefs\[\d+\])\.(kind|group|name): `,
	`spec\.provider`,
}, "|") + `)`)

// mutator generates slightly invalid objects, with misplaced parts of other objects, odd values and missing fields.
type mutator struct {
	r      *rand.Rand
	one    int // each node is mutated with probability 1/one
	leaves []any
}

var odd = []any{"", "*", "a*b", "**", "*a*", "1.2.3.4", "::1/64", "::ffff:1.2.3.4", "0", "080", "65536", nil, []any{}, map[string]any{}, "/{*}", "/{**}/a", "{**}", "/a/{*}b",
	"a/b", "http://x", "1s", "0s", "true", "request.headers[x]", "request.headers[", "request.auth.claims[a][b]", "request.auth.claims[a[b]", "experimental.envoy.filters.a[b]", "[a]", "source.ip"}

func (m *mutator) collect(x any) {
	m.leaves = append(m.leaves, x)
	switch x := x.(type) {
	case map[string]any:
		for _, k := range slices.Sorted(maps.Keys(x)) {
			m.collect(x[k])
		}
	case []any:
		for _, v := range x {
			m.collect(v)
		}
	}
}

func (m *mutator) mutate(x any, depth int) any {
	if depth > 1 && m.r.IntN(m.one) == 0 {
		if m.r.IntN(2) == 0 {
			return odd[m.r.IntN(len(odd))]
		}
		return m.leaves[m.r.IntN(len(m.leaves))]
	}
	switch x := x.(type) {
	case map[string]any:
		out := map[string]any{}
		for _, k := range slices.Sorted(maps.Keys(x)) {
			if depth == 0 || m.r.IntN(m.one) > 0 {
				out[k] = m.mutate(x[k], depth+1)
			}
		}
		return out
	case []any:
		out := []any{}
		for _, v := range x {
			if m.r.IntN(m.one) > 0 {
				out = append(out, m.mutate(v, depth+1))
			}
		}
		return out
	}
	if m.r.IntN(m.one) == 0 {
		return odd[m.r.IntN(len(odd))]
	}
	return x
}

// objects returns all table cases as JSON, plus up to made mutations of them.
func objects(t *testing.T, made int) (all []string) {
	t.Helper()
	m := &mutator{r: rand.New(rand.NewPCG(8, 7))}
	seen := map[string]bool{}
	put := func(o any) {
		text, err := json.Marshal(o)
		if err != nil {
			t.Fatal(err)
		}
		if !seen[string(text)] && len(text) < 20_000 {
			seen[string(text)] = true
			all = append(all, string(text))
		}
	}
	var seeds, good []map[string]any
	tables := []struct {
		kind  string
		cases []wrong
	}{{KindAuthorization, authorizations()}, {KindPeer, peers()}, {KindRequest, requests()}}
	for _, table := range tables {
		for _, c := range table.cases {
			meta, spec := c.split()
			var o map[string]any
			if err := yaml.Unmarshal([]byte(textOf(table.kind, meta, spec)), &o); err != nil {
				t.Fatal(err)
			}
			put(o)
			if seeds = append(seeds, o); c.field == "" || c.field[0] == '~' {
				good = append(good, o)
			}
		}
	}
	for _, s := range seeds {
		m.collect(s["spec"])
	}
	for range made {
		from := good
		if m.r.IntN(4) == 0 {
			from = seeds
		}
		s := maps.Clone(from[m.r.IntN(len(from))])
		if other := from[m.r.IntN(len(from))]; other["kind"] == s["kind"] && m.r.IntN(3) == 0 { // merge two specs
			a, _ := s["spec"].(map[string]any)
			b, _ := other["spec"].(map[string]any)
			both := maps.Clone(b)
			if both == nil {
				both = map[string]any{}
			}
			maps.Copy(both, a)
			s["spec"] = both
		}
		m.one = []int{15, 60, 250}[m.r.IntN(3)]
		s["spec"] = m.mutate(s["spec"], 0)
		put(s)
	}
	return all
}

// TestUpstreamAgrees checks that the parser rejects every generated object that Istio's validator rejects, and rejects
// others only for a reason listed in stricter.
func TestUpstreamAgrees(t *testing.T) {
	tool := process.Tool(t, "istio-validate")
	all := objects(t, 40_000)
	cmd := exec.Command(tool)
	cmd.Stdin = strings.NewReader(strings.Join(all, "\n") + "\n")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %.2000s", err, stderr.String())
	}
	verdicts := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
	if len(verdicts) != len(all) {
		t.Fatalf("%d verdicts on %d objects", len(verdicts), len(all))
	}
	both := 0
	neither := 0
	alone := 0
	for i, text := range all {
		o := Options{}.ParseJSON([]byte(text), "here")
		taken := len(o.Errors) == 0
		theirs := verdicts[i] == "accept"
		switch {
		case taken && theirs:
			both++
		case !taken && !theirs:
			neither++
		case taken:
			t.Errorf("taken, and Istio says %.300s\n%s", verdicts[i], text)
		default:
			alone++
			for _, p := range o.Errors {
				if !stricter.MatchString(p.String()) {
					t.Errorf("refused for %s, and Istio takes it\n%s", p, text)
				}
			}
		}
	}
	if both < len(all)/10 || neither < len(all)/10 {
		t.Errorf("of %d objects %d are taken and %d refused by both: that says little", len(all), both, neither)
	}
	fmt.Printf("agreed: %d objects on Istio's validation, %d%% accepted; %d more are refused here alone, each for a reason that is listed\n", both+neither, 100*both/(both+neither), alone)
}
