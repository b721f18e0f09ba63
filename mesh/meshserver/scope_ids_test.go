package meshserver

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/trust"
)

// source is a policy that admits one namespace, account or principal.
type source struct {
	owner string // NAMESPACE or NAMESPACE/ACCOUNT
	*policy.Effective
}

func newSource(t *testing.T, owner string, field policy.Field, value string) source {
	match := policy.Match{Field: field, Values: []policy.Value{policy.StringValue(value)}}
	e, err := policy.NewEffective(&policy.Set{
		Generation: 1, Workload: policy.Workload{Namespace: "pay", Name: "ledger"},
		Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"example.org"}, Paths: policy.PathBase},
		Peer: policy.PeerModes{Mode: policy.Permissive},
		Authorizations: []*policy.Authorization{{
			Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: "pay", Name: "only"},
			Action: policy.Allow, Rules: []policy.Rule{{From: []policy.Clause{{match}}}},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return source{owner, e}
}

func (s source) admits(t *testing.T, path string) bool {
	id, err := trust.ParseID("spiffe://example.org" + path)
	if err != nil {
		t.Fatal(err)
	}
	return s.Decide(policy.Query{
		Capability: policy.TCP, Destination: netip.MustParseAddrPort("10.0.0.1:80"),
		Peer: policy.Peer{ID: id, Source: netip.MustParseAddr("10.0.0.2")},
	}).Outcome == policy.Allowed
}

// A scope refuses a path below its own exactly if a policy for somebody else would admit it.
func TestNoIDOfAScopePassesAsAnotherTeam(t *testing.T) {
	segments := []string{"ns", "sa", "shop", "pay", "web"}
	var sources []source
	for _, namespace := range segments {
		sources = append(sources, newSource(t, namespace, policy.FieldNamespace, namespace))
		for _, account := range segments {
			owner := namespace + "/" + account
			sources = append(sources, newSource(t, owner, policy.FieldServiceAccount, owner),
				newSource(t, owner, policy.FieldPrincipal, "example.org/ns/"+namespace+"/sa/"+account))
		}
	}
	const allOfShop = "shop shop/ns shop/sa shop/shop shop/pay shop/web"
	for paths, owned := range map[string]string{
		"/shop": "", "/shop/ns": "", "/ns/shop": allOfShop, "/shop, /ns/shop": allOfShop, "/east/ns/shop": allOfShop,
		"/ns/shop/sa/web": "shop shop/web", "/ns/shop/vm": "shop",
	} {
		own := strings.Split(paths, ", ")
		set := must(scope.Parse([]scope.Config{{Name: "team", IDPaths: own}}, nil))
		r := rand.New(rand.NewPCG(1, 0))
		outcomes := map[bool]int{}
		for range 1500 {
			path := own[r.IntN(len(own))]
			for range r.IntN(7) {
				path += "/" + segments[r.IntN(len(segments))]
			}
			escapes := slices.ContainsFunc(sources, func(x source) bool {
				return x.admits(t, path) && !slices.Contains(strings.Fields(owned), x.owner)
			})
			if accepted := set.Accepts(path); escapes == accepted {
				t.Fatalf("scope %s: %s passes as another team: %t; the scope accepts it: %t", paths, path, escapes, accepted)
			}
			outcomes[escapes]++
		}
		if len(outcomes) != 2 {
			t.Errorf("scope %s: all paths had one outcome: %v", paths, outcomes)
		}
	}
}
