package control

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/policy"
)

func TestServiceWithoutASelector(t *testing.T) {
	const (
		objects = `
{apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop},
 spec: {clusterIP: 10.96.0.7, ports: [{name: http, port: 80}], %s}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}],
 metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}},
 endpoints: [{addresses: [10.1.0.1], %s}]}
---
`
		pod = `{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: %s, uid: u, labels: {%s}},
 spec: {serviceAccountName: p, %s}, status: {podIP: 10.1.0.1, %s}}
---
`
		proxy = "security.istio.io/tlsMode: istio"
		ref   = "targetRef: {kind: Pod, namespace: serving, name: p, uid: u}"
		names = `{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: r, namespace: shop},
 spec: {host: cart, trafficPolicy: {tls: {mode: ISTIO_MUTUAL, subjectAltNames: ["spiffe://cluster.local/x"]}}}}`
	)
	own := fmt.Sprintf(pod, "shop", proxy, "", "")
	foreign := fmt.Sprintf(pod, "serving", proxy, "", "")
	finished := fmt.Sprintf(pod, "shop", proxy, "", "phase: Succeeded")
	for _, c := range []struct {
		name, spec, ref, pods string
		mtls, reported        bool
	}{
		{"an address", "", "", own, true, false},
		{"a reference", "", ref, foreign, true, false},
		{"a stale reference", "", strings.Replace(ref, "uid: u", "uid: v", 1), foreign, false, true},
		{"another namespace's address", "", "", foreign, false, true},
		{"a finished pod's address", "", "", foreign + finished, false, true},
		{"a node's address", "", "", fmt.Sprintf(pod, "shop", proxy, "hostNetwork: true", ""), false, false},
		{"a pod without a proxy", "", "", fmt.Sprintf(pod, "serving", "", "", ""), false, false},
		{"an address outside the cluster", "", "", "", false, false},
		{"a rule with the names", "", "", foreign + names, false, false},
		{"a selector and an address", "selector: {a: b}", "", own, false, false},
		{"a selector and a reference", "selector: {a: b}", ref, foreign, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := startFileMesh(t)
				m.policies.Ready("test")
				for range 4 { // until the grace periods are over
					m.write(fmt.Sprintf(objects, c.spec, c.ref))
				}
				m.write(fmt.Sprintf(objects, c.spec, c.ref) + c.pods)
				r, _ := m.table().Get("shop/cart")
				d := r.Destination
				if d.Ports[0].Endpoints[0].MTLS != c.mtls || (len(d.Identities) == 1) != c.mtls {
					t.Errorf("got %+v", d)
				}
				found := fmt.Sprint(m.Findings.ineffective())
				if strings.Contains(found, "Service shop/cart: no identity may serve it") != c.reported {
					t.Errorf("findings: %s", found)
				}
			})
		})
	}
}

// The Service has an identity from its own pod, and also lists the bare address of another namespace's.
func TestAnEndpointThatAddsNoIdentity(t *testing.T) {
	const (
		foreign = `{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: serving, labels: {%s}},
 spec: {containers: [{name: a, image: a}]}, status: {podIP: 10.1.0.3}}`
		strict = `{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
 metadata: {name: strict, namespace: istio-system}, spec: {mtls: {mode: STRICT}}}`
	)
	for label, fails := range map[string]bool{"security.istio.io/tlsMode: istio": true, "": false} {
		synctest.Test(t, func(t *testing.T) {
			m := startFileMesh(t)
			m.policies.SetMesh(policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}})
			m.setPolicies(strict)
			m.write(cartWith("http", "{addresses: [10.1.0.2]}, {addresses: [10.1.0.3]}") + fmt.Sprintf(foreign, label))
			if found := fmt.Sprint(m.Findings.ineffective()); strings.Contains(found, "at its endpoint 10.1.0.3") != fails {
				t.Errorf("with the label %q, the findings are %s", label, found)
			}
			if verdict, summary := m.explainCall("shop/web", "cart"); (verdict != why.Healthy) != fails {
				t.Errorf("with the label %q, the call is %s: %s", label, verdict, summary)
			}
		})
	}
}
