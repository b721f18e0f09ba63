package inbound

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	promName = "prom.viz.serviceaccount.identity.linkerd.cluster.local"
	promID   = "spiffe://cluster.local/ns/viz/sa/prom"
	tapName  = "tap.viz.serviceaccount.identity.linkerd.cluster.local"
	tapID    = "spiffe://cluster.local/ns/viz/sa/tap"
)

// revoke replaces the revoked identities, as the policy server does.
func revoke(s *Service, ids ...string) {
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: "istio-system", Name: enforcement.RevokedPolicy}
	if len(ids) == 0 {
		s.Policies.Drop("files", ref)
		return
	}
	values := collect.Map(ids, func(id string) policy.Value {
		return policy.StringValue(strings.TrimPrefix(id, "spiffe://"))
	})
	rule := policy.Rule{From: []policy.Clause{{{Field: policy.FieldPrincipal, Values: values}}}}
	s.Policies.Put("files", policy.Object{Ref: ref, Source: "files", Authorization: &policy.Authorization{
		Ref: ref, Action: policy.Deny, Rules: []policy.Rule{rule},
	}})
}

// admitted lists whom the authorizations of a port and of its routes admit.
func admitted(t *testing.T, server *pb.Server) (names []string) {
	all := server.GetAuthorizations()
	for _, route := range server.GetProtocol().GetHttp1().GetRoutes() {
		all = slices.Concat(all, route.GetAuthorizations())
	}
	for _, a := range all {
		list := a.GetAuthentication().GetMeshTLS().GetIdentities()
		if list == nil {
			t.Errorf("an authorization admits clients without an identity: %v", a)
		}
		names = append(names, collect.Map(list.GetIdentities(), (*pb.Identity).GetName)...)
		for _, suffix := range list.GetSuffixes() {
			names = append(names, "*."+strings.Join(suffix.GetParts(), "."))
		}
	}
	return slices.Sorted(slices.Values(names))
}

func TestPoliciesLoseARevokedIdentity(t *testing.T) {
	const (
		listed  = `identities: ["*.west.example", "` + promID + `"]`
		route   = "kind: HTTPRoute, name: r}"
		foreign = "spiffe://partner.example/ns/viz/sa/prom"
	)
	for _, c := range []struct {
		authentication string
		left           []string
	}{
		{authentication: "identities: [" + promName + "]"},
		{authentication: `identities: ["` + promID + `"]`},
		{authentication: "identityRefs: [{kind: ServiceAccount, name: prom, namespace: viz}]"},
		{"identities: [" + promName + ", " + tapName + "]", []string{tapID, tapName}},
		{`identities: ["` + promID + `", "` + foreign + `"]`, []string{foreign}},
		{listed, []string{"*.west.example"}},
	} {
		for _, target := range []string{route, "kind: Server, name: srv}"} {
			synctest.Test(t, func(t *testing.T) {
				s, _ := newService(t)
				text := strings.NewReplacer(listed, c.authentication, route, target).Replace(objects)
				s.Policies.All().Replace("files", pkitest.Must(new(parse.Parser).ParseYAML([]byte(text), "test")))
				sent := make(chan *pb.Server, 10)
				go s.watch(t.Context(), &pb.PortSpec{Workload: "default:web-0", Port: 8080}, func(m *pb.Server) error {
					sent <- m
					return nil
				})
				whole := slices.Sorted(slices.Values(append([]string{promName, promID}, c.left...)))
				expect := func(when string, updates int, want []string) {
					t.Helper()
					if synctest.Wait(); len(sent) != updates {
						t.Fatalf("%s, %s: %d updates, want %d", c.authentication, when, len(sent), updates)
					}
					for range updates {
						if got := admitted(t, <-sent); !slices.Equal(got, want) {
							t.Errorf("%s, %s: admits %q, want %q", c.authentication, when, got, want)
						}
					}
				}
				expect("at first", 1, whole)
				revoke(s, promID+"2", "spiffe://cluster.local/ns/other/sa/prom")
				expect("after other revocations", 0, nil)
				revoke(s, promID+"2", promID)
				expect("after the revocation", 1, c.left)
				revoke(s)
				expect("after the restore", 1, whole)
			})
		}
	}
}
