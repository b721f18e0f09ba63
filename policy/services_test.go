package policy_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
)

var waypointLabels = map[string]string{
	"gateway.networking.k8s.io/gateway-name": "wp", "gateway.networking.k8s.io/gateway-class-name": "istio-waypoint",
	"gateway.istio.io/managed": "istio.io-mesh-controller",
}

// waypointSet attaches policies, each "KIND NAME SPEC", to a waypoint that lists these Services.
func waypointSet(t *testing.T, services []string, policies ...string) *policy.Set {
	t.Helper()
	var text strings.Builder
	for _, p := range policies {
		f := strings.SplitN(p, " ", 3)
		text.WriteString("---\n{apiVersion: security.istio.io/v1, kind: " + f[0] + ", metadata: {name: " + f[1] +
			", namespace: shop}, spec: {" + f[2] + "}}\n")
	}
	objects, _, err := istio.Options{}.ParseYAML([]byte(text.String()), "p.yaml")
	if err != nil {
		t.Fatal(err)
	}
	w := policy.Workload{Namespace: "shop", Name: "wp", Labels: waypointLabels}
	if services != nil {
		w.Gateway = policy.GatewayOf(w.Labels)
		for _, name := range services {
			w.Gateway.Services = append(w.Gateway.Services, policy.TargetRef{Kind: "Service", Name: name})
		}
	}
	sets := collect.Map([]policy.Workload{w}, attach.NewFixed(nil, policy.Mesh{}, objects).Set)
	if (sets[0].Workload.Gateway == nil) != (services == nil) {
		t.Fatal("the set's workload differs from the requested one, so an agent would reject it")
	}
	return sets[0]
}

func TestPoliciesAreScopedByService(t *testing.T) {
	const (
		menu     = "{kind: Service, name: menu}"
		gateway  = "{group: gateway.networking.k8s.io, kind: Gateway, name: wp}"
		other    = "{group: gateway.networking.k8s.io, kind: Gateway, name: other}"
		entry    = "{group: networking.istio.io, kind: ServiceEntry, name: menu}"
		deny     = "AuthorizationPolicy deny action: DENY, rules: [{}], targetRefs: "
		open     = "AuthorizationPolicy open rules: [{}], targetRefs: "
		closed   = "AuthorizationPolicy closed targetRefs: [{kind: Service, name: ledger}]"
		verifies = "RequestAuthentication jwt jwtRules: [{issuer: i, jwksUri: 'https://i'}], targetRefs: "
	)
	both := []string{"menu", "ledger"}
	// The outcomes, + or -, are for menu, ledger, an unknown Service and one that is not served.
	for name, c := range map[string]struct {
		services, policies []string
		want               string
	}{
		"no policies":            {both, nil, "+++-"},
		"ALLOW opens only one":   {both, []string{open + "[" + menu + "]", closed}, "+---"},
		"ALLOW closes only one":  {both, []string{closed}, "+---"},
		"DENY":                   {both, []string{deny + "[" + menu + "]"}, "-+--"},
		"DENY on the Gateway":    {both, []string{deny + "[" + menu + "," + gateway + "]"}, "----"},
		"another Gateway":        {both, []string{deny + "[" + menu + "," + other + "]"}, "-+--"},
		"ALLOW on the Gateway":   {both, []string{open + "[" + gateway + "]", closed}, "+++-"},
		"invalid policy":         {both, []string{open + "[" + menu + "], bogus: 1"}, "-+--"},
		"tokens of one Service":  {both, []string{verifies + "[" + menu + "]"}, "-+--"},
		"a single Service":       {both[:1], []string{open + "[" + menu + "]", closed}, "+-+-"},
		"Services by namespace":  {nil, []string{open + "[" + menu + "]", closed}, "+---"},
		"ServiceEntry by a name": {nil, []string{deny + "[" + entry + "]"}, "++--"},
		"selectors do not apply": {nil, []string{"AuthorizationPolicy all action: DENY, rules: [{}]"}, "+++-"},
	} {
		e, err := policy.NewEffective(waypointSet(t, c.services, c.policies...))
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, service := range []string{"shop/menu", "shop/ledger", "", "bank/menu"} {
			q := policy.Query{
				Service: service, Destination: netip.MustParseAddrPort("10.0.0.1:80"),
				Request: &policy.Request{Method: "GET", Path: "/", Host: "menu.shop", BadToken: "expired"},
			}
			d := e.Decide(q)
			if x := e.Explain(q).Decision; x.Outcome != d.Outcome || x.Why != d.Why {
				t.Errorf("%s, %q: Explain says %+v, Decide %+v", name, service, x, d)
			}
			got += map[policy.Outcome]string{policy.Allowed: "+", policy.Denied: "-"}[d.Outcome]
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestServiceOfHost(t *testing.T) {
	w := policy.Workload{Namespace: "shop", Labels: waypointLabels}
	for host, want := range map[string]string{
		"menu": "shop/menu", "Menu.shop:80": "shop/menu", "menu.shop.svc.cluster.local.": "shop/menu",
		"": "", "menu.bank": "", "menu.shop.example.com": "", "10.0.0.1": "", "[::1]:80": "",
	} {
		if got := w.ServiceOfHost(host); got != want {
			t.Errorf("%q: got %q, want %q", host, got, want)
		}
	}
}
