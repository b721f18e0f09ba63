package envoy_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The filters alone must hold, because the owner of an Envoy writes its listener.
func TestFiltersAndDecideTrustOnlyAGatewaysDeclaredProxies(t *testing.T) {
	office := netip.MustParsePrefix("198.51.100.7/32")
	for _, x := range []struct {
		workload policy.Workload
		trusts   bool
	}{
		{policy.Workload{}, true},
		{policy.Workload{Gateway: &policy.Gateway{Name: "w", Waypoint: true}}, true},
		{policy.Workload{Gateway: &policy.Gateway{Name: "g"}}, false},
		{policy.Workload{Labels: map[string]string{gateway.NameLabel: "g"}}, false},
		{policy.Workload{Labels: map[string]string{gateway.NameLabel: "g", gateway.ProxiesLabel: "1"}}, true},
	} {
		x.workload.Namespace = "edge"
		e := pkitest.Must(policy.NewEffective(&policy.Set{
			Workload: x.workload, Peer: policy.PeerModes{Mode: policy.Permissive},
			Authorizations: []*policy.Authorization{{
				Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "edge", Name: "office"}, Action: policy.Allow,
				Rules: []policy.Rule{{When: policy.Clause{
					{Field: policy.FieldRemoteIP, Values: []policy.Value{{Type: policy.Network, Net: office}}},
				}}},
			}},
		}))
		config := pkitest.Must(envoy.Compile(e, envoy.Options{}))
		for _, filters := range []string{fmt.Sprint(config.HTTP), fmt.Sprint(config.TCP)} {
			if !strings.Contains(filters, "remote_ip") || strings.Contains(filters, "direct_remote_ip") == x.trusts {
				t.Errorf("%+v has the filters %s", x.workload, filters)
			}
		}
		d := e.Decide(policy.Query{Peer: policy.Peer{Source: netip.MustParseAddr("192.0.2.1"), Remote: office.Addr()}})
		if (d.Outcome == policy.Allowed) != x.trusts {
			t.Errorf("%+v: a forwarded client is %v", x.workload, d)
		}
	}
}
