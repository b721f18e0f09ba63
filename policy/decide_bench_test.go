package policy_test

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// BenchmarkDecide has 1,000 policies on one workload, each for another caller.
func BenchmarkDecide(b *testing.B) {
	var policies []*policy.Authorization
	for i := range 1000 {
		policies = append(policies, authz(policy.Allow, fmt.Sprintf("p%04d", i), policy.Rule{From: []policy.Clause{{on(policy.FieldPrincipal, fmt.Sprintf("cluster.local/ns/n%d/sa/web", i))}},
			To: []policy.Clause{{on(policy.FieldMethod, "GET"), on(policy.FieldPath, "/v1/*")}}}))
	}
	e := effective(b, set(policies...))
	q := request(b)
	// another case is changed first
	q.Request.Host = "api.example.com"
	q.Peer.ServerName = "api.example.com"
	q.Peer.ID = id(b, "spiffe://cluster.local/ns/n500/sa/web")
	b.ReportAllocs()
	for b.Loop() {
		if e.Decide(q).Outcome != policy.Allowed {
			b.Fatal("denied")
		}
	}
}

// BenchmarkSpellings decides an allowed request under 1,000 DENY rules for other hosts and paths. Its baseline matches
// spellings as Istio does.
func BenchmarkSpellings(b *testing.B) {
	var rules []policy.Rule
	for i := range 1000 {
		rules = append(rules, policy.Rule{To: []policy.Clause{{
			on(policy.FieldMethod, "DELETE"), on(policy.FieldHost, fmt.Sprintf("*.t%d.example", i)),
			on(policy.FieldPath, fmt.Sprintf("/admin%d/*", i%10)),
		}}})
	}
	q := policy.Query{Request: &policy.Request{Method: "GET", Host: "a.t500.example:8080", Path: "/v1/orders"}}
	for name, compat := range map[string]string{"all": "", "istio": policy.CompatIstio} {
		b.Run(name, func(b *testing.B) {
			s := set(authz(policy.Deny, "p", rules...))
			s.Mesh.Compat = compat
			e := effective(b, s)
			b.ReportAllocs()
			for b.Loop() {
				if e.Decide(q).Outcome != policy.Allowed {
					b.Fatal("denied")
				}
			}
		})
	}
}
