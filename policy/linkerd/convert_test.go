package linkerd_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/trust"
)

func parseForConversion(t *testing.T, s linkerd.Settings, kind, metadata, spec string) policy.Object {
	t.Helper()
	data, err := yaml.YAMLToJSON(fmt.Appendf(nil,
		"{apiVersion: policy.linkerd.io/v1alpha1, kind: %s, metadata: {%s}, spec: {%s}}", kind, metadata, spec))
	if err != nil {
		t.Fatal(err)
	}
	o := s.Parse(data, "test", "shop")
	if len(o.Errors) > 0 {
		t.Fatalf("%s: %v", data, o.Errors)
	}
	return o
}

// conversionBase has two Servers with the label tier=web and one without, and objects whose names a conversion of
// "legacy" must avoid.
func conversionBase(t *testing.T, s linkerd.Settings) []policy.Object {
	return []policy.Object{
		parseForConversion(t, s, "Server", "name: a, labels: {tier: web}", "podSelector: {}, port: 1"),
		parseForConversion(t, s, "Server", "name: b, labels: {tier: web}", "podSelector: {}, port: 2"),
		parseForConversion(t, s, "Server", "name: c", "podSelector: {}, port: 3"),
		parseForConversion(t, s, "NetworkAuthentication", "name: legacy", "networks: [{cidr: 0.0.0.0/0}]"),
		parseForConversion(t, s, "AuthorizationPolicy", "name: legacy", "targetRef: {group: policy.linkerd.io, "+
			"kind: Server, name: c}, requiredAuthenticationRefs: [{group: policy.linkerd.io, "+
			"kind: MeshTLSAuthentication, name: legacy}]"),
	}
}

// outcomesOf decides connections to three ports from many clients and addresses.
func outcomesOf(t *testing.T, s linkerd.Settings, objects []policy.Object) (out []policy.Outcome) {
	t.Helper()
	sets := collect.Map([]policy.Workload{{Namespace: "shop", Name: "cart"}}, attach.NewFixed(linkerd.NewResolver(s), policy.Mesh{TrustDomains: []string{"td"}}, objects).Set)
	e, err := policy.NewEffective(sets[0])
	if err != nil {
		t.Fatal(err)
	}
	peers := []policy.Peer{{}, {TLS: true}, {DNS: "a.example"}, {DNS: "b.example"}, {DNS: s.Name("shop", "web")},
		{DNS: s.Name("ops", "web")}, {DNS: s.Name("ops", "db")}}
	for _, text := range []string{"td/ns/shop/sa/web", "td/ns/ops/sa/web", "td/ns/ops/sa/db", "other/x"} {
		id, err := trust.ParseID("spiffe://" + text)
		if err != nil {
			t.Fatal(err)
		}
		peers = append(peers, policy.Peer{ID: id})
	}
	for port := range uint16(3) {
		for _, peer := range peers {
			for _, source := range []string{"10.0.0.1", "10.9.0.1", "192.168.0.1", "8.8.8.8", "fd00::1", "2001:db8::1"} {
				peer.Source = netip.MustParseAddr(source)
				q := policy.Query{Capability: policy.Linkerd, Destination: netip.AddrPortFrom(netip.Addr{}, port+1), Peer: peer}
				out = append(out, e.Decide(q).Outcome)
			}
		}
	}
	return out
}

func TestConvertKeepsDecisions(t *testing.T) {
	s, err := (&linkerd.Config{IdentityDomain: "corp.example", ClusterNetworks: []string{"10.0.0.0/16", "fd00::/8"}}).Settings()
	if err != nil {
		t.Fatal(err)
	}
	for _, server := range []string{"name: a", "selector: {matchLabels: {tier: web}}", "selector: {}"} {
		for _, networks := range []string{"", ", networks: [{cidr: 10.0.0.0/8, except: [10.9.0.0/16]}, {cidr: '2001:db8::/32'}]"} {
			for _, client := range []string{
				"unauthenticated: true", `meshTLS: {identities: ["*"]}`,
				`meshTLS: {identities: [a.example, "spiffe://other/x", "` + s.Name("ops", "*") + `"]}`,
				"meshTLS: {serviceAccounts: [{name: web}, {name: db, namespace: ops}]}",
				`meshTLS: {identities: [b.example], serviceAccounts: [{name: web}]}`,
			} {
				spec := fmt.Sprintf("server: {%s}, client: {%s%s}", server, client, networks)
				before := append(conversionBase(t, s), parseForConversion(t, s, "ServerAuthorization", "name: legacy", spec))
				after := conversionBase(t, s)
				for _, m := range s.Convert(before)[0].Manifests {
					data, err := json.Marshal(m)
					o := s.Parse(data, "converted", "")
					if err != nil || len(o.Errors) > 0 {
						t.Fatalf("%s: %s: %v %v", spec, data, err, o.Errors)
					}
					after = append(after, o)
				}
				want := outcomesOf(t, s, before)
				if !slices.Contains(want, policy.Allowed) || !slices.Equal(outcomesOf(t, s, after), want) {
					t.Errorf("%s: the decisions differ, or none allows", spec)
				}
			}
		}
	}
}

func TestConvertReportsWhatHasNoEquivalent(t *testing.T) {
	s := linkerd.Defaults()
	for spec, want := range map[string]string{
		"server: {name: a}, client: {meshTLS: {unauthenticatedTLS: true}}":               "unauthenticatedTLS",
		"server: {selector: {matchLabels: {tier: db}}}, client: {unauthenticated: true}": "matches none",
	} {
		got := s.Convert(append(conversionBase(t, s), parseForConversion(t, s, "ServerAuthorization", "name: x", spec)))
		if len(got) != 1 || got[0].Manifests != nil || !strings.Contains(fmt.Sprint(got[0].Err), want) {
			t.Errorf("%s: %+v, want an error with %q", spec, got, want)
		}
	}
}
