package policyserver

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh/registry"
)

func TestPoliciesForAServiceNeedAWaypointThatNobodyCanAvoid(t *testing.T) {
	named := func(name, spec string) string {
		return strings.Replace(istioObject("AuthorizationPolicy", "a", spec), "name: p", "name: "+name, 1) + "\n---\n"
	}
	const (
		toService = "targetRefs: [{kind: Service, name: cart}], "
		toPods    = "selector: {matchLabels: {app: ambient}}, "
		fromWeb   = "rules: [{from: [{source: {serviceAccounts: [a/web]}}]}]"
		toGateway = "targetRefs: [{kind: Gateway, group: gateway.networking.k8s.io, name: wp}], "
		relayed   = "dialing the pods of the Service cart through the waypoint"
		both      = "a/ambient a/waypoint"
		avoidable = "clients can avoid the waypoint by dialing the pods of the Service cart"
	)
	deny := named("deny", toService+"action: DENY, rules: [{to: [{operation: {paths: [/admin]}}]}]")
	only := named("only", toPods+"action: DENY, rules: [{from: [{source: {notServiceAccounts: [a/wp]}}]}]")
	from := named("from-wp-1", toPods+"rules: [{from: [{source: {serviceAccounts: [a/wp]}}]}]")
	printed := only + from + named("to-wp", "selector: {matchLabels: {app: waypoint}}, rules: [{}]")
	for _, c := range []struct{ name, manifests, pods, want string }{
		{"no waypoint", deny, "a/ambient", "a/deny is not enforced for 1 pod with ztunnel (a/ambient): only a waypoint"},
		{"no waypoint, and nothing restricted", named("p", toService+"action: AUDIT, rules: [{}]"), "a/ambient", ""},
		{"a Service without pods", deny, "", ""},
		{"open backends", deny, both, avoidable},
		{"open backends of the Gateway", named("p", "targetRefs: [{kind: Gateway, group: gateway.networking.k8s.io, "+
			"name: wp}], "+fromWeb), both, avoidable},
		{"one other client", deny + from + named("web", toPods+fromWeb), both, avoidable},
		{"backends that deny others", deny + only, both, ""},
		{"backends that allow only the waypoint", deny + from, both, ""},
		{"the printed policies", deny + printed, both, ""},
		{"beside allow-nothing", named("none", "") + printed + named("p", toService+fromWeb), both, ""},
		{"beside allow-nothing, without the Service's ALLOW", named("none", "") + printed, both,
			"a/none is not enforced for 1 waypoint pod (a/waypoint): every client reaches the Service cart"},
		{"for pods, with only the Service's ALLOW", printed + named("p", toService+fromWeb), both, relayed},
		{"for pods, with the Gateway's ALLOW", printed + named("p", toService+fromWeb) + named("g", toGateway+fromWeb),
			both, ""},
		{"for pods, with the Service's DENY", printed + deny + named("g", toGateway+fromWeb), both, relayed},
		{"for pods, with open backends", named("g", toGateway+fromWeb), both, "apply the DENY policy"},
		{"for pods that nobody may call", printed + deny + named("g", toGateway), both, ""},
		{"for pods, beside allow-nothing", named("none", "") + printed + named("g", toGateway+fromWeb), both, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			cart := registry.Name{Namespace: "a", Name: "cart"}
			pods := registry.Name{Namespace: "a", Name: "pods:wp"}
			forPods := strings.HasPrefix(c.name, "for pods")
			w := surroundedFixture(t, c.manifests, strings.Fields(c.pods), Surroundings{
				WaypointsOf: func(_ string, service registry.Name) []string {
					return map[bool][]string{true: {"wp"}}[(service == cart || service == pods) && c.pods == both]
				},
				BackendsOf: func(_ string, service registry.Name) []registry.Backend {
					if service == pods {
						return map[bool][]registry.Backend{true: {{Service: pods, Pod: "ambient"}}}[forPods]
					}
					return []registry.Backend{{Service: cart, Pod: "ambient", Port: 8080}}
				},
			})
			open, closed := w.Coverage.Gaps()
			if got := fmt.Sprint(open, closed); !strings.Contains(got, c.want) || (c.want == "" && got != "[] []") {
				t.Errorf("got %s, want %q", got, c.want)
			}
		})
	}
}
