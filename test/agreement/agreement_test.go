package agreement_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/envoy/envoytest"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/policy/ztunnel"
	"github.com/chancery-project/chancery/policy/ztunnel/ztunneltest"
)

// Sizes of the generated test data. A cell (field, match type and negation) has two cases. Where possible, half of a
// case's requests are allowed.
const (
	perCell      = 25
	composites   = 110
	perComposite = 50
	enough       = 20 // minimum of allowed, and of denied, requests per cell

	withRequiredToken = 15 // further composites for HTTP
)

var (
	tokens = sync.OnceValues(func() (*policytest.Tokens, error) { return policytest.NewTokens(time.Now()) })
	mu     sync.Mutex // guards made
	made   = map[policy.Capability][]policytest.Case{}
)

// network reserves a range 127.N.0.0/16 that no concurrent run of these tests uses, and returns N. Otherwise Envoys
// from different runs would silently share a port.
var network = sync.OnceValues(func() (byte, error) {
	for n := byte(64); n < 255; n++ {
		// Held until the process ends.
		if _, err := net.Listen("tcp", fmt.Sprintf("127.%d.255.254:%d", n, policytest.Ports[2])); err == nil {
			return n, nil
		}
	}
	return 0, errors.New("no free network in 127.64.0.0 to 127.254.0.0")
})

// cases returns the generated cases for an enforcer. They are cached, so all tests get the same ones.
func cases(t testing.TB, c policy.Capability) []policytest.Case {
	t.Helper()
	mu.Lock()
	defer mu.Unlock()
	if made[c] != nil {
		return made[c]
	}
	tk, err := tokens()
	if err != nil {
		t.Fatal(err)
	}
	n, err := network()
	if err != nil {
		t.Fatal(err)
	}
	g := policytest.New(policytest.Seed(t), c, tk, n)
	all, err := g.Focused(perCell)
	if err != nil {
		t.Fatal(err)
	}
	if c == policy.HTTP {
		chosen, err := g.Chosen(perComposite)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, chosen...)
	}
	for range composites {
		c, err := g.Composite(perComposite)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	for i := 0; i < withRequiredToken && c == policy.HTTP; i++ {
		c, err := g.Composite(perComposite)
		if err != nil {
			t.Fatal(err)
		}
		g.RequireToken(c)
		all = append(all, c)
	}
	made[c] = all
	return all
}

// backend returns a function that decides queries for one policy set: Allowed, Denied or NeedsExternal.
type backend func(*policy.Effective) (func(policytest.Query) (policy.Outcome, error), error)

// envoyBackend evaluates the compiled listeners of the workload's two ports. If change is not nil, it first mutates
// each listener.
func envoyBackend(p envoy.Protocol, change func(*listenerv3.Listener) error) backend {
	return func(e *policy.Effective) (func(policytest.Query) (policy.Outcome, error), error) {
		listeners := map[netip.AddrPort]*listenerv3.Listener{}
		now := time.Now()
		return func(q policytest.Query) (policy.Outcome, error) {
			l := listeners[q.Destination]
			if l == nil {
				var err error
				if l, _, err = envoy.Listener(e, envoy.ListenerOptions{Address: q.Destination, Protocol: p, Upstream: "workload"}); err != nil {
					return "", err
				}
				if change != nil {
					if err := change(l); err != nil {
						return "", err
					}
				}
				listeners[q.Destination] = l
			}
			r, err := envoytest.Listener(l, q.Query, envoytest.Options{Wire: true, Now: now, TLS: q.PlainTLS})
			return r.Outcome, err
		}, nil
	}
}

func ztunnelBackend(change func(*ztunnel.Config)) backend {
	return func(e *policy.Effective) (func(policytest.Query) (policy.Outcome, error), error) {
		c := ztunnel.Compile(e)
		if change != nil {
			change(c)
		}
		return func(q policytest.Query) (policy.Outcome, error) {
			if allowed, _ := ztunneltest.Decide(c.Authorizations, ztunneltest.Of(q.Query)); allowed {
				return policy.Allowed, nil
			}
			return policy.Denied, nil
		}, nil
	}
}

var backends = []struct {
	name       string
	capability policy.Capability
	of         backend
}{
	{"envoy-http", policy.HTTP, envoyBackend(envoy.ProtocolHTTP, nil)},
	{"envoy-tcp", policy.TCP, envoyBackend(envoy.ProtocolTCP, nil)},
	{"ztunnel", policy.Ztunnel, ztunnelBackend(nil)},
}

// tally counts the (policy set, query) pairs that were compared.
type tally struct {
	pairs, allowed int
	cells          map[policytest.Cell][2]int // counts of denied and allowed pairs
}

func (n *tally) add(c *policytest.Case, allowed bool) {
	i := 0
	n.pairs++
	if allowed {
		n.allowed++
		i = 1
	}
	if c.Cell != nil {
		if n.cells == nil {
			n.cells = map[policytest.Cell][2]int{}
		}
		of := n.cells[*c.Cell]
		of[i]++
		n.cells[*c.Cell] = of
	}
}

// report prints the counts, and fails if the outcomes are unbalanced or a cell has too few of either.
func (n *tally) report(t *testing.T, name string, c policy.Capability) {
	t.Helper()
	if n.pairs == 0 {
		t.Fatal("there are no pairs")
	}
	share := 100 * float64(n.allowed) / float64(n.pairs)
	fmt.Printf("agreed: %d pairs on %s, %.0f%% allowed (seed %d)\n", n.pairs, name, share, policytest.Seed(t))
	if share < 25 || share > 75 {
		t.Errorf("%.1f%% are allowed on %s; it should be 25 to 75%%", share, name)
	}
	least := [2]int{1 << 30, 1 << 30}
	for _, cell := range policytest.Cells(c) {
		of := n.cells[cell]
		fmt.Printf("  %-12s %-32s %3d allowed %3d denied\n", name, cell, of[1], of[0])
		if of[0] < enough || of[1] < enough {
			t.Errorf("%s on %s: %d allowed, %d denied; at least %d of each show that it counts", cell, name, of[1], of[0], enough)
		}
		least[0], least[1] = min(least[0], of[0]), min(least[1], of[1])
	}
	fmt.Printf("counts: %d of field x match type x negation on %s, each with at least %d allowed and %d denied\n", len(policytest.Cells(c)), name, least[1], least[0])
}

// decided returns the outcome of Decide for a query.
func decided(e *policy.Effective, q policytest.Query) policy.Outcome {
	return e.Decide(q.Query).Outcome
}

// TestInvariant9Agreement checks that Decide agrees with an evaluation of the compiled Envoy and ztunnel configs, and
// with Explain.
func TestInvariant9Agreement(t *testing.T) {
	for _, b := range backends {
		t.Run(b.name, func(t *testing.T) {
			var n tally
			bad := 0
			for _, c := range cases(t, b.capability) {
				told := bad >= 5 // report at most one mismatch per case, and none after five
				e, answer := prepare(t, c, b.of)
				for _, q := range c.Queries {
					for _, external := range []policy.External{q.External, policy.NotAsked} {
						asked := q
						asked.External = external
						want := decided(e, asked)
						got, err := answer(asked)
						if err != nil {
							t.Fatalf("%s: %v", c.Name, err)
						}
						if b.capability == policy.Ztunnel && want == policy.NeedsExternal {
							t.Fatalf("%s: ztunnel can ask nobody, but Decide says that it needs to", c.Name)
						}
						if got != want {
							if bad++; !told {
								told = true
								differs(t, c, asked, b.of)
							}
							continue
						}
						if external != policy.NotAsked {
							n.add(&c, got == policy.Allowed)
						}
					}
				}
			}
			if bad > 0 {
				t.Fatalf("%d pairs differ on %s, seed %d", bad, b.name, policytest.Seed(t))
			}
			n.report(t, b.name, b.capability)
		})
	}
	t.Run("decide", func(t *testing.T) {
		var n tally
		for _, c := range cases(t, policy.HTTP) {
			e, err := policy.NewEffective(c.Set)
			if err != nil {
				t.Fatal(err)
			}
			for _, q := range c.Queries {
				// Explain evaluates every rule, without the index.
				d := e.Decide(q.Query)
				trace := e.Explain(q.Query)
				if d.Outcome != trace.Decision.Outcome {
					t.Fatalf("%s: decided %v, explained %v for\n%s", c.Name, d, trace.Decision, q)
				}
				n.add(&c, d.Outcome == policy.Allowed)
			}
		}
		n.report(t, "decide", policy.HTTP)
	})
}

func prepare(t *testing.T, c policytest.Case, of backend) (*policy.Effective, func(policytest.Query) (policy.Outcome, error)) {
	t.Helper()
	e, err := policy.NewEffective(c.Set)
	if err != nil {
		t.Fatalf("%s: %v", c.Name, err)
	}
	answer, err := of(e)
	if err != nil {
		t.Fatalf("%s: %v", c.Name, err)
	}
	return e, answer
}

// differs reports a mismatch, with the policy set shrunk to a minimal example.
func differs(t *testing.T, c policytest.Case, q policytest.Query, of backend) {
	t.Helper()
	both := func(s *policy.Set) (want, got policy.Outcome, err error) {
		e, err := policy.NewEffective(s)
		if err != nil {
			return "", "", err
		}
		answer, err := of(e)
		if err != nil {
			return "", "", err
		}
		asked := q
		if q.Request != nil && len(s.Requests) == 0 {
			r := *q.Request
			r.Claims, r.BadToken, asked.Request = nil, "", &r
		}
		if got, err = answer(asked); err != nil {
			return "", "", err
		}
		return decided(e, asked), got, nil
	}
	small := policytest.Shrink(c.Set, func(s *policy.Set) bool {
		want, got, err := both(s)
		return err == nil && want != got
	})
	want, got, err := both(small)
	text, yerr := policytest.YAML(small)
	if err != nil || yerr != nil {
		t.Fatal(err, yerr)
	}
	e, _ := policy.NewEffective(small)
	t.Errorf("%s, seed %d: Decide says %s (%s), the other %s, for\n%s\nof\n%s", c.Name, policytest.Seed(t), want, e.Decide(q.Query).Why, got, q, withoutKeys(text))
}

// withoutKeys removes the long JWKS lines from text.
func withoutKeys(text string) string {
	lines := strings.Split(text, "\n")
	return strings.Join(slices.DeleteFunc(lines, func(l string) bool { return strings.Contains(l, "jwks:") }), "\n")
}

// TestInvariant9Tokens checks that the JWT verifier returns the claims of the generated valid tokens, and rejects the
// invalid ones.
func TestInvariant9Tokens(t *testing.T) {
	good := 0
	bad := 0
	for _, c := range cases(t, policy.HTTP) {
		v := jwt.New(c.Set.Requests)
		for _, q := range c.Queries {
			r := *q.Request
			v.Verify(&r, time.Now())
			if (r.BadToken == "") != (q.Request.BadToken == "") || fmt.Sprint(r.Claims) != fmt.Sprint(q.Request.Claims) {
				t.Fatalf("%s: the verifier says %v %q of\n%s", c.Name, r.Claims, r.BadToken, q)
			}
			if r.BadToken != "" {
				bad++
			} else if r.Claims != nil {
				good++
			}
		}
	}
	fmt.Printf("agreed: %d good and %d bad tokens on jwt\n", good, bad)
	if good < 1000 || bad < 100 {
		t.Errorf("%d good and %d bad tokens are too few", good, bad)
	}
}

// TestInvariant9YAML checks that generated policies survive a round trip through Istio's YAML.
func TestInvariant9YAML(t *testing.T) {
	n := 0
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel} {
		for _, c := range cases(t, capability) {
			text, err := policytest.YAML(c.Set)
			if err != nil {
				t.Fatal(err)
			}
			objects, _, err := istio.Options{}.ParseYAML([]byte(text), "case.yaml")
			if err != nil {
				t.Fatalf("%s: %v", c.Name, err)
			}
			var got []*policy.Authorization
			for _, o := range objects {
				if len(o.Errors) > 0 {
					t.Fatalf("%s: %s is refused: %v\n%s", c.Name, o.Ref, o.Errors, withoutKeys(text))
				}
				if o.Authorization != nil {
					got = append(got, o.Authorization)
				}
			}
			want := slices.DeleteFunc(slices.Clone(c.Set.Authorizations), func(a *policy.Authorization) bool { return a.Broken != "" })
			if len(got) != len(want) {
				t.Fatalf("%s: %d policies were read, %d printed", c.Name, len(got), len(want))
			}
			for i := range want {
				g := plain(got[i])
				w := plain(want[i])
				if g != w {
					t.Fatalf("%s: printed\n%s\nread\n%s", c.Name, w, g)
				}
				n++
			}
		}
	}
	fmt.Printf("agreed: %d policies on istio's YAML\n", n)
}

// plain formats a policy for comparison, without source locations and with its matches sorted.
func plain(a *policy.Authorization) string {
	var out strings.Builder
	fmt.Fprintln(&out, a.Ref, a.Action, a.Provider, a.DryRun)
	clause := func(kind string, c policy.Clause) {
		var all []string
		for _, m := range c {
			all = append(all, fmt.Sprintf("  %s %q %v not %v", m.Field, m.Key, m.Values, m.Not))
		}
		slices.Sort(all)
		fmt.Fprintln(&out, kind, strings.Join(all, "\n"))
	}
	for _, r := range a.Rules {
		fmt.Fprintln(&out, "rule")
		for _, c := range r.From {
			clause(" from", c)
		}
		for _, c := range r.To {
			clause(" to", c)
		}
		clause(" when", r.When)
	}
	return out.String()
}
