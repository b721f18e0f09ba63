package admission

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

const serverSpec = "podSelector: {matchLabels: {app: web}}, port: 8080"

// TestCluster shares one cluster among its subtests, which run in order.
func TestCluster(t *testing.T) {
	c := newCluster(t)
	c.restart(t)
	restart := func() { c.restart(t) }
	server := c.create(t, linkerd(t, "Server", "srv", serverSpec))
	legacy := c.create(t, linkerd(t, "ServerAuthorization", "no-status",
		"server: {name: srv}, client: {meshTLS: {identities: [nobody.example]}}"))
	c.awaitAttached(t, legacy, 1)
	c.awaitCondition(t, server, "Attached", "True", "default/web-0")
	c.awaitCondition(t, server, "Programmed", "Unknown", "NoAgent")

	policy := c.create(t, authorization(t, "viz", ref("Server", "srv"), ref("MeshTLSAuthentication", "prom")))
	prom := linkerd(t, "MeshTLSAuthentication", "prom",
		"identityRefs: [{kind: ServiceAccount, name: prom, namespace: viz}]")
	t.Run("L19", func(t *testing.T) { c.testMissingReference(t, policy, prom) })
	t.Run("L31", c.testOtherNamespace)
	t.Run("L37", c.testRouteStatus)
	t.Run("foreign routes", c.testForeignRoutes)
	t.Run("L42", func(t *testing.T) { c.testInvalidUpdates(t, server, policy, prom, restart) })
	t.Run("admission", c.testAdmission)
	if log := c.server.Log(); strings.Contains(log, "cannot write policy statuses") {
		t.Errorf("a status was not written:\n%s", log)
	}

	c.chart = chart(t, "linkerd.enabled=true,linkerd.writeStatus=false")
	c.configure(t, true)
	restart()
	t.Run("L37 with another status writer", c.testForeignStatus)
	c.testServicesPermission(t)

	// Without the group, the server needs no further permissions, and forgets the objects that it had stored.
	c.configure(t, false)
	c.delete(t, c.chart["ClusterRole chancery-server"])
	c.create(t, chart(t, "policy.webhook=true")["ClusterRole chancery-server"])
	restart()
	c.awaitAttached(t, server, -1)
}

// testServicesPermission takes away the chart's permission for Services.
func (c *cluster) testServicesPermission(t *testing.T) {
	const finding = "outbound connections of Linkerd's proxies fail"
	if log := c.server.Log(); strings.Contains(log, finding) {
		t.Errorf("with the chart's permissions:\n%s", log)
	}
	role := c.chart["ClusterRole chancery-server"].DeepCopy()
	c.delete(t, role)
	role.Object["rules"] = slices.DeleteFunc(role.Object["rules"].([]any), func(rule any) bool {
		return strings.Contains(fmt.Sprint(rule), "[services]")
	})
	c.create(t, role)
	must(t, c.server.Stop(t, 30*time.Second))
	c.server = c.Start(t, "server", "server.yaml")
	eventually(t, "status reports the missing permission", func() error {
		if out, _ := c.Admin(t, "status").Output(); !strings.Contains(strings.Join(strings.Fields(out), " "), finding) {
			return errors.New(out)
		}
		return nil
	})
}

func (c *cluster) testMissingReference(t *testing.T, policy, prom object) {
	c.awaitCondition(t, policy, "ResolvedRefs", "False", "spec.requiredAuthenticationRefs[0]")
	c.awaitCondition(t, policy, "Accepted", "True", "")
	c.awaitAttached(t, policy, 0)
	c.awaitDecision(t, "/", "denied")
	if out, _ := c.Admin(t, "status").Output(); !strings.Contains(out, "policy.unresolved") {
		t.Errorf("no finding:\n%s", out)
	}
	c.create(t, prom)
	c.awaitAttached(t, policy, 1)
	c.awaitDecision(t, "/", "allowed")
	c.awaitCondition(t, policy, "ResolvedRefs", "True", "")
}

func (c *cluster) testOtherNamespace(t *testing.T) {
	o := c.create(t, authorization(t, "other", "{kind: Namespace, name: other}"))
	defer c.delete(t, o)
	c.awaitCondition(t, o, "Accepted", "False",
		"Invalid: invalid, so it grants nothing until it is fixed: spec.targetRef.name")
	c.awaitAttached(t, o, 0)
}

func routeSpec(parents ...string) string {
	return "parentRefs: [" + strings.Join(parents, ", ") +
		"], rules: [{matches: [{path: {type: Exact, value: /metrics}}]}]"
}

func (c *cluster) testRouteStatus(t *testing.T) {
	// Both groups have a route of this name.
	missing := c.create(t, linkerd(t, "HTTPRoute", "r", routeSpec(ref("Server", "later"),
		"{group: policy.linkerd.io, kind: Server, name: srv, port: 80}")))
	c.awaitCondition(t, missing, "Accepted", "False",
		"NoMatchingParent: Server.policy.linkerd.io default/later does not")
	c.awaitCondition(t, missing, "Accepted", "False", "NoMatchingParent: spec.parentRefs[1]")
	c.awaitAttached(t, missing, 0)
	route := c.create(t, gatewayRoute(t, "r", routeSpec(ref("Server", "srv"))))
	defer c.delete(t, missing, route)
	c.awaitCondition(t, route, "Attached", "True", "")
	c.awaitAttached(t, route, 1)
	c.awaitDecision(t, "/metrics", "allowed")
	c.awaitDecision(t, "/x", "denied")

	// Another writer's refusal detaches the route. Accepting it again is a new outcome, so that is written at once.
	entry := func(controller, parent, status string) string {
		return fmt.Sprintf(
			"{controllerName: %s, parentRef: %s, conditions: [{type: Accepted, status: '%s', reason: Other}]}",
			controller, parent, status)
	}
	const ours = "linkerd.io/policy-controller"
	before := c.get(t, route).GetGeneration()
	c.patch(t, route, "status: {parents: ["+entry("example.com/gateway", "{kind: Gateway, name: a}", "True")+", "+
		entry(ours, "{kind: Service, name: a}", "True")+", "+entry(ours, ref("Server", "srv"), "False")+"]}", "status")
	c.awaitCondition(t, route, "Accepted", "True", "Accepted: accepted")
	c.awaitCondition(t, route, "Attached", "True", "")
	got := c.get(t, route)
	parents, _, _ := unstructured.NestedSlice(got.Object, "status", "parents")
	if text := fmt.Sprint(parents); len(parents) != 3 || strings.Count(text, "reason:Other") != 2 ||
		got.GetGeneration() != before {
		t.Errorf("the other entries were changed: %s", text)
	}

	later := c.create(t, linkerd(t, "Server", "later", "podSelector: {}, port: 9090"))
	c.awaitAttached(t, missing, 1)
	c.delete(t, later)
	c.awaitCondition(t, missing, "Accepted", "False", "default/later does not exist")
	if now := c.get(t, route); now.GetResourceVersion() != got.GetResourceVersion() {
		t.Errorf("an up-to-date status was rewritten: %v", now.Object["status"])
	}
}

func (c *cluster) testForeignStatus(t *testing.T) {
	route := c.create(t, gatewayRoute(t, "theirs", routeSpec(ref("Server", "srv"))))
	c.awaitAttached(t, route, 0)
	for _, step := range []struct {
		status string
		pods   int
	}{{"True", 1}, {"False", 0}} {
		c.patch(t, route, fmt.Sprintf("status: {parents: [{controllerName: linkerd.io/policy-controller, parentRef: %s, "+
			"conditions: [{type: Accepted, status: '%s'}]}]}", ref("Server", "srv"), step.status), "status")
		c.awaitAttached(t, route, step.pods)
	}
}

func (c *cluster) testForeignRoutes(t *testing.T) {
	foreign := c.create(t, gatewayRoute(t, "foreign", "parentRefs: [{name: gateway}], unknown: field"))
	route := c.create(t, gatewayRoute(t, "moving", routeSpec(ref("Server", "srv"))))
	defer c.delete(t, foreign, route)
	c.awaitAttached(t, route, 1)
	c.patch(t, route, "spec: {parentRefs: [{name: gateway}]}")
	c.awaitAttached(t, route, -1)
	c.awaitAttached(t, foreign, -1)
	if status := c.get(t, foreign).Object["status"]; status != nil {
		t.Errorf("a gateway's route got the status %v", status)
	}
}

func (c *cluster) testInvalidUpdates(t *testing.T, server, policy, prom object, restart func()) {
	route := c.create(t, linkerd(t, "HTTPRoute", "kept", routeSpec(ref("Server", "srv"))))
	c.awaitAttached(t, route, 1)
	c.patch(t, route, "spec: {hostnames: [NOT_A_HOST]}")
	c.patch(t, server, "spec: {accessPolicy: foo}")
	c.awaitCondition(t, route, "PartiallyInvalid", "True", "spec.hostnames[0]")
	c.awaitCondition(t, route, "Accepted", "True", "")
	c.awaitDecision(t, "/metrics", "allowed")
	c.patch(t, prom, "spec: {identityRefs: []}")
	c.awaitCondition(t, prom, "Accepted", "False", "Invalid: ")
	c.awaitCondition(t, policy, "ResolvedRefs", "False", "is invalid")
	c.awaitCondition(t, server, "Accepted", "False", "spec.accessPolicy")
	check := func() {
		c.awaitAttached(t, policy, 0)
		c.awaitDecision(t, "/metrics", "denied")
		all, err := c.statuses(t)
		must(t, err)
		if !all[refOf(server)].LastGood || !all[refOf(route)].LastGood || all[refOf(prom)].LastGood {
			t.Errorf("only the Server and the route should fall back: %+v", all)
		}
	}
	check()
	restart()
	check()
	c.patch(t, prom, "spec: {identityRefs: [{kind: Namespace, name: viz}]}")
	c.awaitDecision(t, "/metrics", "allowed")
	c.awaitDecision(t, "/x", "denied")
}
