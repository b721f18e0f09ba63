package control

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/meshwhy"
	"github.com/chancery-project/chancery/policy"
)

const callers = `
{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop, labels: {security.istio.io/tlsMode: istio}},
 spec: {serviceAccountName: web, nodeName: a, containers: [{name: a, image: a}]}, status: {podIP: 10.1.0.8}}
---
{apiVersion: v1, kind: Pod, metadata: {name: bare, namespace: shop}, spec: {containers: [{name: a, image: a}]}}
---
`

// cartWith returns the service shop/cart, with one endpoint in the pod new.
func cartWith(portName, endpoint string) string {
	return callers + cartPod + fmt.Sprintf(`
{apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop},
 spec: {clusterIP: 10.96.0.7, ports: [{name: %[1]s, port: 80, targetPort: 8080}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: %[1]s, port: 8080}],
 metadata: {name: cart-a, namespace: shop, labels: {kubernetes.io/service-name: cart}}, endpoints: [%s]}
---
`, portName, endpoint)
}

func istioPolicy(kind, name, spec string) string {
	return fmt.Sprintf("{apiVersion: security.istio.io/v1, kind: %s, metadata: {name: %q, namespace: shop}, spec: %s}",
		kind, name, spec)
}

func TestCallsAreExplained(t *testing.T) {
	const endpoint = "addresses: [10.1.0.2], targetRef: {kind: Pod, name: new}"
	cart := cartWith("http", "{"+endpoint+"}")
	detected := cartWith("main", "{"+endpoint+"}")
	strict := istioPolicy("PeerAuthentication", "strict", "{mtls: {mode: STRICT}}")
	authorize := func(spec string) string { return istioPolicy("AuthorizationPolicy", "p", spec) }
	withTLS := func(tls string) string {
		return cart + destinationRuleYAML("shop", "host: cart, trafficPolicy: {tls: "+tls+"}")
	}
	zoned := func(pod, podless string) string {
		return cartWith("http", "{hints: {forZones: [{name: "+pod+"}]}, "+endpoint+"}, "+
			"{hints: {forZones: [{name: "+podless+"}]}, addresses: [10.1.0.3]}") +
			"{apiVersion: v1, kind: Node, metadata: {name: a, labels: {" + zoneLabel + ": east}}}"
	}
	denyCart := authorize("{selector: {matchLabels: {app: cart}}, action: DENY, rules: [{}]}")
	const cilium = `{apiVersion: v1, kind: Pod, metadata: {name: c, namespace: kube-system, labels: {k8s-app: cilium}},
 spec: {nodeName: a, containers: [{name: a, image: a}]}}`
	const istioClient = `{apiVersion: v1, kind: Pod, spec: {containers: [{name: a, image: a}]},
 metadata: {name: istio, namespace: shop, labels: {security.istio.io/tlsMode: istio},
  annotations: {sidecar.istio.io/status: "{}"}}}`
	for _, x := range []struct {
		name, from, to, objects, policies string
		verdict                           why.Verdict
		want                              string
	}{
		{"allowed", "web", "cart", cart, strict, why.Healthy, "is allowed"},
		{"host name", "web", "cart.shop.svc:80", cart, "", why.Healthy, "to shop/cart:80 is allowed"},
		{"deny", "web", "shop/cart", cart,
			authorize(`{selector: {matchLabels: {app: cart}}, action: DENY,
 rules: [{to: [{operation: {ports: ["80"]}}]}, {from: [{source: {ipBlocks: [10.1.0.8]}}]}]}`),
			why.Unhealthy, "rule 1 of the DENY policy AuthorizationPolicy shop/p matches, so the server's proxy " +
				"answers 403"},
		{"no allow", "web", "cart", cart, authorize("{rules: [{from: [{source: {namespaces: [bank]}}]}]}"),
			why.Unhealthy, "none matches, so the server's proxy answers 403. AuthorizationPolicy shop/p"},
		{"allow", "web", "cart", cart, authorize("{rules: [{from: [{source: {namespaces: [shop]}}]}]}"),
			why.Healthy, "is allowed"},
		{"invalid policy", "web", "cart", cart, authorize("{action: DENY, rules: [{to: [{operation: {path: [/a]}}]}]}"),
			why.Unhealthy, "shop/p is invalid"},
		{"protocol matters", "web", "cart", detected,
			authorize("{action: DENY, rules: [{to: [{operation: {paths: [/a]}}]}]}"),
			why.Incomplete, "another protocol than HTTP is denied"},
		{"strict", "bare", "cart", cart, strict, why.Unhealthy, "shop/strict is STRICT and the client has no proxy"},
		{"permissive", "bare", "cart", cart, "", why.Healthy, "is allowed"},
		{"rule disables", "web", "cart", withTLS("{mode: DISABLE}"), strict, why.Unhealthy, "sets the mode DISABLE"},
		{"naming", "web", "cart", withTLS("{mode: ISTIO_MUTUAL, subjectAltNames: [spiffe://cluster.local/other]}"), "",
			why.Unhealthy, "a DestinationRule accepts only spiffe://cluster.local/other"},
		{"closed", "web", "cart", withTLS("{mode: TYPO}"), "", why.Unhealthy,
			"the destination is closed, so the client's proxy answers 503: DestinationRule shop/"},
		{"no endpoints", "web", "cart", cartWith("http", ""), "", why.Unhealthy, "has no endpoints"},
		{"not ready", "web", "cart", cartWith("tcp", "{conditions: {ready: false}, "+endpoint+"}"), "",
			why.Unhealthy, "no endpoint is ready on this port (1 in total), so the client's proxy closes"},
		{"no pod", "web", "cart", cartWith("http", "{addresses: [10.1.0.3]}"), strict, why.Healthy, "is allowed"},
		{"denied in the zone", "web", "cart", zoned("east", "west"), denyCart, why.Unhealthy, "the DENY policy"},
		{"denied in another zone", "web", "cart", zoned("west", "east"), denyCart, why.Healthy, "is allowed"},
		{"no port", "web", "cart:8080", cart, "", why.Unhealthy, "no such TCP port; it has [80]"},
		{"no service", "web", "other", cart, "", why.Unhealthy, "no service shop/other"},
		{"cilium", "web", "cart", cart + cilium, "", why.Incomplete, "Cilium runs on the client's node"},
		{"Istio's client", "istio", "cart", cart + istioClient, "", why.Incomplete, "the client has Istio's proxy"},
		{"no client", "other", "cart", cart, "", "", "the mesh has no pod shop/other"},
	} {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := startFileMesh(t)
				m.policies.SetMesh(policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}})
				m.setPolicies(x.policies)
				m.write(x.objects)
				verdict, got := m.explainCall("shop/"+x.from, x.to)
				if verdict != x.verdict || !strings.Contains(got, x.want) {
					t.Errorf("%s: %s\nwant %s: %s", verdict, got, x.verdict, x.want)
				}
				if left := m.policies.Workloads(); len(left) > 0 {
					t.Errorf("subscriptions remain: %v", left)
				}
			})
		})
	}
}

// explainCall returns the verdict and the summary of a GET, or an error's text.
func (m *fileMesh) explainCall(from, to string) (why.Verdict, string) {
	r := m.diagnoseCall(from, to)
	return r.Verdict, r.Summary
}

func (m *fileMesh) diagnoseCall(from, to string) meshwhy.CallReport {
	q, err := meshwhy.ParseCall(from, to, "")
	if err != nil {
		m.Fatal(err)
	}
	follow := func(w policy.Workload) meshsync.PolicySubscription { return m.policies.Subscribe(w) }
	resp, err := m.Traffic(follow, nil).DescribeCall(m.Context(), q)
	if err != nil {
		return meshwhy.CallReport{Summary: err.Error()}
	}
	var facts callpath.Facts
	if err := json.Unmarshal(resp.GetFacts(), &facts); err != nil {
		m.Fatal(err)
	}
	return meshwhy.DiagnoseCall(meshwhy.Call{Ends: q, Request: policy.Request{Method: "GET", Path: "/"}}, &facts)
}
