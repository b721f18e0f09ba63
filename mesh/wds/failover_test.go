package wds

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const ownWaypoint = "spec: {gatewayClassName: chancery-waypoint, listeners: [{protocol: HBONE}]}"

// behindOwnWaypoints gives each cluster a waypoint at N, and the Service cart at 10+N. All are equally close.
func (m *mesh) behindOwnWaypoints(labels string) {
	for i, cluster := range []string{"c1", "c2", "c3"} {
		m.put(registry.Namespaces, cluster+"//shop", "", "")
		m.waypoint(cluster+"/shop/wp", 1+i, "service")
		m.put(Gateways, cluster+"/shop/wp", "", ownWaypoint)
		m.service(cluster+"/shop/cart", 11+i, labels, "")
	}
	m.put(Gateways, "c3/istio-system/in", "", `spec: {gatewayClassName: istio-east-west,
		listeners: [{protocol: HBONE}], addresses: [{value: 192.0.2.1}]}`)
}

func (m *mesh) dropPod(path string) { m.config.Registry.Drop(keyAt(registry.Pods, path)) }

func TestOwnWaypointIsUsedOnlyWhereItHasBackends(t *testing.T) {
	const cart = "10.96.0.11"
	inMesh(t, "a global Service", func(m *mesh) {
		m.behindOwnWaypoints(global + ", " + useWaypoint)
		m.expect("shop", cart, "c1/shop/wp c2/shop/wp")
		m.dropPod("c2/shop/cart")
		m.expect("shop", cart, "c1/shop/wp")
		m.pod("c2/shop/cart", "10.2.0.12", "")
		m.put(registry.Pods, "c1/shop/cart", "", "status: {podIP: 10.2.0.11}") // not ready
		m.expect("shop", cart, "c2/shop/wp")
		m.expect("shop", "10.96.0.1", "c1/shop/wp c2/shop/wp")
		m.dropPod("c2/shop/wp")
		m.expect("shop", cart, "c3//Service/shop/cart:waypoint")
		m.pod("c2/shop/wp", "10.2.0.2", "")
		m.expect("shop", cart, "c2/shop/wp")
		m.dropPod("c2/shop/cart")
		m.dropPod("c3/shop/cart")
		m.expect("shop", cart, "c1/shop/wp c2/shop/wp")
		m.warns("")
		state := pkitest.Must(m.Published(m.Context(), "c1"))
		for _, w := range state.Workloads {
			for name := range w.Services {
				if strings.Contains(name, ".waypoint.") || state.Services[name] == nil {
					m.Errorf("%s is still an endpoint of %s", w.Uid, name)
				}
			}
		}
	})
	inMesh(t, "a local Service", func(m *mesh) {
		m.behindOwnWaypoints(useWaypoint)
		m.dropPod("c1/shop/cart")
		m.expect("shop", cart, "c1/shop/wp")
		m.dropPod("c1/shop/wp")
		m.expect("shop", cart, "error")
	})
	inMesh(t, "a cluster whose Service has no waypoint", func(m *mesh) {
		m.behindOwnWaypoints(global + ", " + useWaypoint)
		m.service("c2/shop/cart", 12, global, "")
		m.expect("shop", cart, "c1/shop/wp")
	})
	inMesh(t, "another controller's waypoint", func(m *mesh) {
		m.behindOwnWaypoints(global + ", " + useWaypoint)
		m.put(Gateways, "c1/shop/wp", "", hbone)
		m.dropPod("c1/shop/cart")
		m.expect("shop", cart, "c1/shop/wp c2/shop/wp")
	})
	inMesh(t, "a canary only where the pods are down", func(m *mesh) {
		m.behindOwnWaypoints(global + ", " + useWaypoint)
		m.waypoint("c1/shop/next", 5, "service")
		m.put(Gateways, "c1/shop/next", "", ownWaypoint)
		data := `{"metadata": {"name": "cart", "annotations": {"istio.io/use-waypoint-canary-weight": "50"}, "labels":
			{"istio.io/global": "true", "istio.io/use-waypoint": "wp", "istio.io/use-waypoint-canary": "next"}},
			"spec": {"clusterIP": "10.96.0.11", "ports": [{"name": "a", "port": 80}]}}`
		m.config.Registry.Put(registry.Decode("c1", registry.Services, []byte(data), "shop"))
		m.expect("shop", cart, "c1/shop/wp c2/shop/wp c1/shop/next")
		m.dropPod("c1/shop/cart")
		m.expect("shop", cart, "c2/shop/wp")
	})
}

func TestEndpointOfAServiceWithoutASelectorHasItsPodsIdentity(t *testing.T) {
	for _, c := range []struct{ name, spec, endpoint, want string }{
		{"by address", "", "addresses: [10.1.0.1]", "spiffe://td/ns/shop/sa/default"},
		{"by reference", "", "addresses: [10.1.0.9], targetRef: {kind: Pod, namespace: bank, name: db, uid: u}",
			"spiffe://td/ns/bank/sa/db"},
		{"another UID", "", "addresses: [10.1.0.9], targetRef: {kind: Pod, namespace: bank, name: db, uid: v}", ""},
		{"another namespace's address", "", "addresses: [10.1.0.9]", ""},
		{"with a selector", "selector: {a: b}", "addresses: [10.1.0.1]", ""},
	} {
		inMesh(t, c.name, func(m *mesh) {
			m.put(registry.Services, "c1/shop/s", "", "spec: {clusterIP: 10.96.0.1, ports: [{port: 80}], "+c.spec+"}")
			m.put(registry.Slices, "c1/shop/s", "kubernetes.io/service-name: s",
				"ports: [{port: 80}], endpoints: [{"+c.endpoint+"}]")
			m.expect("shop", "10.96.0.1", "c1//Service/shop/s/"+c.endpoint[12:20])
			m.config.Registry.Put(registry.Decode("c1", registry.Pods, []byte(`{"metadata": {"name": "db", "uid": "u",
				"annotations": {"ambient.istio.io/redirection": "enabled"}}, "spec": {"serviceAccountName": "db"},
				"status": {"podIP": "10.1.0.9"}}`), "bank"))
			synctest.Wait()
			hop := pkitest.Must(m.Explain(m.Context(), "c1/shop/client", "shop/s")).Hops[0]
			if got := strings.Join(hop.Identities, " "); got != c.want || hop.Error != "" {
				m.Errorf("got %+v, want %q", hop, c.want)
			}
			if db := pkitest.Must(m.Published(m.Context(), "c1")).Workloads["c1//Pod/bank/db"]; len(db.Services) > 0 {
				m.Errorf("another namespace has changed the pod: %v", db)
			}
		})
	}
}
