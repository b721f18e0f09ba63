package agreement_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestNoRuleOnNamespacesMatchesASecret allows each namespace and service account in every spelling. Each rule admits
// the workload shop/web, and none admits a cert-manager Certificate, whatever its namespace and name.
func TestNoRuleOnNamespacesMatchesASecret(t *testing.T) {
	domain := pkitest.Must(trust.ParseDomain("cluster.local"))
	want := map[trust.ID]policy.Outcome{pkitest.Must(trust.WorkloadID(domain, "shop", "web")): policy.Allowed}
	for _, namespace := range strings.Fields("shop ns sa web") {
		for _, name := range strings.Fields("web shop ns sa ns.shop.sa.web shop.sa.web") {
			want[pkitest.Must(ca.SecretID(domain, namespace, name))] = policy.Denied
		}
	}
	check := func(rule string, objects []policy.Object, ports []policy.PortPolicy) {
		a := attach.New(policy.Mesh{TrustDomains: []string{domain.String()}})
		a.Replace("", objects)
		shared, _, _ := a.Subscribe(policy.Workload{Namespace: "shop"}).Set()
		set := *shared
		set.Ports = ports
		e := pkitest.Must(policy.NewEffective(&set))
		for id, outcome := range want {
			query := func(c policy.Capability) policytest.Query {
				q := policy.Query{
					Capability: c, Destination: netip.MustParseAddrPort("10.0.0.1:80"),
					Peer: policy.Peer{ID: id, Source: netip.MustParseAddr("10.0.0.2")},
				}
				if c == policy.HTTP || c == policy.Linkerd {
					q.Request = &policy.Request{Method: "GET", Host: "shop", Path: "/"}
				}
				return policytest.Query{Query: q}
			}
			got := map[string]policy.Outcome{"Decide": decided(e, query(policy.HTTP))}
			if ports != nil {
				got["linkerd"] = decided(e, query(policy.Linkerd))
			}
			for _, b := range backends {
				got[b.name] = pkitest.Must(pkitest.Must(b.of(e))(query(b.capability)))
			}
			for enforcer, is := range got {
				if is != outcome {
					t.Errorf("%s: %s is %s in %s", rule, id, is, enforcer)
				}
			}
		}
	}
	for field, values := range map[policy.Field]string{
		policy.FieldNamespace:      "shop sh* *op *",
		policy.FieldServiceAccount: "shop/web",
		policy.FieldPrincipal:      "cluster.local/ns/shop/sa/web cluster.local/ns/shop/* cluster.local/ns/* */sa/web",
	} {
		for value := range strings.FieldsSeq(values) {
			match := policy.Match{Field: field, Values: []policy.Value{policy.StringValue(value)}}
			a := &policy.Authorization{
				Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "allow"},
				Action: policy.Allow, Rules: []policy.Rule{{From: []policy.Clause{{match}}}},
			}
			check(string(field)+" "+value, []policy.Object{{Ref: a.Ref, Authorization: a}}, nil)
		}
	}
	for account := range strings.FieldsSeq("shop/web shop/* */*") { // as from Linkerd's objects
		check("account "+account, nil, []policy.PortPolicy{{Port: 80, Protocol: policy.ProtocolDetect,
			Grants: []*policy.Grant{{Clients: policy.ClientsListed, Accounts: []string{account}}}}})
	}
}
