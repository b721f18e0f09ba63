package envoy_test

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
)

// BenchmarkCompile measures the cost of a policy change per affected workload: building the effective set, compiling
// it, and encoding it as ECDS resources.
func BenchmarkCompile(b *testing.B) {
	for _, n := range []int{2, 20, 200, 1000} {
		set := &policy.Set{Workload: policy.Workload{Namespace: "foo"}, Mesh: policy.Mesh{TrustDomains: []string{"cluster.local", "old"}},
			Peer: policy.PeerModes{Mode: policy.Strict}}
		for i := range n {
			set.Authorizations = append(set.Authorizations, &policy.Authorization{
				Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: fmt.Sprint("p", i)}, Action: policy.Allow,
				Rules: []policy.Rule{{
					From: []policy.Clause{{{Field: policy.FieldPrincipal, Values: []policy.Value{
						policy.StringValue(fmt.Sprintf("cluster.local/ns/foo/sa/a%d", i)), policy.StringValue(fmt.Sprintf("cluster.local/ns/foo/sa/b%d", i))}}}},
					To: []policy.Clause{{
						{Field: policy.FieldMethod, Values: []policy.Value{policy.StringValue("GET"), policy.StringValue("HEAD")}},
						{Field: policy.FieldPath, Values: []policy.Value{policy.StringValue(fmt.Sprintf("/v1/%d/*", i))}},
					}},
				}},
			})
		}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				e, err := policy.NewEffective(set)
				if err != nil {
					b.Fatal(err)
				}
				c, err := envoy.Compile(e, envoy.Options{PeerInRBAC: true})
				if err != nil {
					b.Fatal(err)
				}
				if _, err := c.ECDS(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
