package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

const (
	onWorkload   = 1000 // policies
	targetDecide = time.Microsecond
)

// shapes are policies, each of another kind that a workload may have many of.
var shapes = []struct {
	name   string
	policy func(i int) policy.Rule
}{
	{"callers", func(i int) policy.Rule {
		return policy.Rule{From: []policy.Clause{{match(policy.FieldPrincipal, caller(i))}}, To: []policy.Clause{{match(policy.FieldMethod, "GET", "HEAD"), match(policy.FieldPath, "/api/*")}}}
	}},
	{"namespaces", func(i int) policy.Rule {
		return policy.Rule{From: []policy.Clause{{match(policy.FieldNamespace, fmt.Sprint("team-", i))}}, To: []policy.Clause{{match(policy.FieldMethod, "GET")}}}
	}},
	{"paths", func(i int) policy.Rule {
		return policy.Rule{From: []policy.Clause{{match(policy.FieldPrincipal, caller(onWorkload/2))}}, To: []policy.Clause{{match(policy.FieldPath, fmt.Sprintf("/api/v1/item-%d/*", i))}}}
	}},
	{"patterns", func(i int) policy.Rule {
		return policy.Rule{From: []policy.Clause{{match(policy.FieldPrincipal, fmt.Sprintf("cluster.local/ns/team-%d/*", i))}}, To: []policy.Clause{{match(policy.FieldHost, "*.example.com")}}}
	}},
	{"tenants", func(i int) policy.Rule {
		return policy.Rule{To: []policy.Clause{{match(policy.FieldMethod, "GET")}}, When: policy.Clause{{Field: policy.FieldHeader, Key: []string{"X-Tenant"}, Values: []policy.Value{policy.StringValue(fmt.Sprint("t", i))}}}}
	}},
	{"networks", func(i int) policy.Rule {
		m := policy.Match{Field: policy.FieldSourceIP, Values: []policy.Value{{Type: policy.Network, Net: netip.PrefixFrom(address(i), 28).Masked()}}}
		return policy.Rule{From: []policy.Clause{{m}}, To: []policy.Clause{{match(policy.FieldPath, "/api/*")}}}
	}},
	{"mixed", func(i int) policy.Rule {
		from := policy.Clause{match(policy.FieldPrincipal, caller(i), caller(i+1), caller(i+2))}
		when := policy.Clause{match(policy.FieldTrustDomain, "cluster.local")}
		switch i % 4 {
		case 1:
			from = policy.Clause{match(policy.FieldNamespace, fmt.Sprint("team-", i), fmt.Sprintf("team-%d-*", i))}
		case 2:
			from = policy.Clause{match(policy.FieldServiceAccount, fmt.Sprintf("team-%d/web", i))}
		case 3:
			when = append(when, policy.Match{Field: policy.FieldHeader, Key: []string{"x-tenant"}, Values: []policy.Value{policy.StringValue(fmt.Sprint("t", i))}})
		}
		return policy.Rule{From: []policy.Clause{from}, To: []policy.Clause{{match(policy.FieldMethod, "GET"), match(policy.FieldPath, "/api/*", "/health")}}, When: when}
	}},
}

func address(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(i >> 4), byte(i<<4) & 0xf0, 2})
}

func caller(i int) string { return fmt.Sprintf("cluster.local/ns/team-%d/sa/web", i) }

func match(f policy.Field, patterns ...string) policy.Match {
	m := policy.Match{Field: f}
	for _, p := range patterns {
		m.Values = append(m.Values, policy.StringValue(p))
	}
	return m
}

// decide measures a decision of each shape: that of a caller whom a policy in the middle allows, and that of one whom none does.
func decide(_ context.Context, stdout io.Writer) error {
	var missed error
	names := make(map[string]int, onWorkload)
	for i := range onWorkload {
		names[caller(i)] = i
	}
	for _, s := range shapes {
		e, err := shapeSet(s.policy)
		if err != nil {
			return err
		}
		for _, who := range []struct {
			name string
			i    int
			want policy.Outcome
		}{{"allowed", onWorkload / 2, policy.Allowed}, {"denied", onWorkload + 500, policy.Denied}} {
			q, err := ask(who.i)
			if err != nil {
				return err
			}
			if d := e.Decide(q); d.Outcome != who.want {
				return fmt.Errorf("%s, %s: decided %+v", s.name, who.name, d)
			}
			name := caller(who.i)
			floor := testing.Benchmark(func(b *testing.B) {
				n := 0
				for b.Loop() {
					n += names[name]
				}
				if n < 0 {
					b.Fatal("a sum of numbers is negative")
				}
			})
			r := testing.Benchmark(func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if e.Decide(q).Outcome != who.want {
						b.Fatal("decided otherwise")
					}
				}
			})
			met := r.NsPerOp() < targetDecide.Nanoseconds() && r.AllocsPerOp() == 0
			ratio := perOp(r) / max(perOp(floor), 0.1)
			fmt.Fprintf(stdout, "policy decide shape=%s-%s policies=%d time=%dns floor=%.1fns ratio=%.1f allocations=%d target=%dns %s\n", s.name, who.name, onWorkload, r.NsPerOp(), perOp(floor), ratio,
				r.AllocsPerOp(), targetDecide.Nanoseconds(), verdict(met))
			if r.AllocsPerOp() > 0 {
				missed = errors.Join(missed, fmt.Errorf("%s-%s allocates", s.name, who.name))
			}
			missed = errors.Join(missed, withinLimit(s.name+"-"+who.name, ratio, limitDecide))
		}
	}
	return missed
}

func perOp(r testing.BenchmarkResult) float64 { return float64(r.T.Nanoseconds()) / float64(r.N) }

func shapeSet(rule func(int) policy.Rule) (*policy.Effective, error) {
	s := &policy.Set{Workload: policy.Workload{Namespace: "shop"}, Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}, Paths: policy.PathBase},
		Peer: policy.PeerModes{Mode: policy.Strict}}
	for i := range onWorkload {
		s.Authorizations = append(s.Authorizations, &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: fmt.Sprintf("p%04d", i)}, Action: policy.Allow, Rules: []policy.Rule{rule(i)}})
	}
	return policy.NewEffective(s)
}

func ask(i int) (policy.Query, error) {
	id, err := trust.ParseID("spiffe://" + caller(i))
	if err != nil {
		return policy.Query{}, err
	}
	path := fmt.Sprintf("/api/v1/item-%d/x", i)
	return policy.Query{Capability: policy.HTTP, Destination: netip.MustParseAddrPort("10.0.0.1:8080"), Peer: policy.Peer{ID: id, Source: address(i)},
		Request: &policy.Request{Method: "GET", Host: "api.example.com", Path: path, Headers: map[string][]string{"x-tenant": {fmt.Sprint("t", i)}}}}, nil
}
