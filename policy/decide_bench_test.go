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
