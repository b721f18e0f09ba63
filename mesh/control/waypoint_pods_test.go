package control

import (
	"fmt"
	"testing"
	"testing/synctest"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestWaypointGetsOnlyThePodsThatUseItOnItsNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := registry.New([]string{"c1", "c2", "c3"}, wds.Gateways)
		settings := &Settings{config: Config{Ztunnel: &ZtunnelConfig{}, Clusters: []ClusterConfig{
			{Name: "c1", Network: "one"}, {Name: "c2", Network: "one"}, {Name: "c3", Network: "two"},
		}}}
		ps := newPublishers(settings, Env{Authority: new(fakeAuthority)}, r)
		c1 := ps.of("c1")
		for _, cluster := range r.Clusters() {
			for _, kind := range r.Kinds() {
				r.Replace(cluster, kind, nil)
			}
		}
		go ps.followWaypointPods(t.Context(), r.Watch())
		put := func(cluster string, kind *registry.Kind, namespace, name, labels, rest string) {
			text := fmt.Appendf(nil, "{metadata: {name: %s, labels: {%s}}, %s}", name, labels, rest)
			r.Put(registry.Decode(cluster, kind, pkitest.Must(yaml.YAMLToJSON(text)), namespace))
		}
		gateway := func(cluster, purpose string) {
			put(cluster, wds.Gateways, "shop", "wp", "istio.io/waypoint-for: "+purpose,
				"spec: {gatewayClassName: chancery-waypoint, listeners: [{protocol: HBONE}]}")
		}
		pod := func(cluster, namespace string, n int, labels, spec string) {
			put(cluster, registry.Pods, namespace, fmt.Sprint("p", n), labels,
				fmt.Sprintf("spec: {%s}, status: {podIP: 10.0.0.%d}", spec, n))
		}
		got := "none"
		expect := func(want string) {
			t.Helper()
			synctest.Wait()
			dirty := c1.watch.Take().Services
			next := map[string]*mesh.Resource{}
			deriveWaypointPods(c1.objects, dirty, false, next)
			if r := next["shop/pods:wp"]; r != nil {
				got = fmt.Sprint(r.Destination.Pods)
			} else if dirty[registry.Name{Namespace: "shop", Name: "pods:wp"}] {
				got = "none"
			}
			if got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		const use = "istio.io/use-waypoint: wp"
		for i, cluster := range r.Clusters() {
			gateway(cluster, "service")
			pod(cluster, "shop", 1+i, use, "")
		}
		pod("c1", "shop", 4, "", "")
		pod("c1", "shop", 5, "istio.io/use-waypoint: other", "")
		pod("c1", "shop", 6, use, "hostNetwork: true")
		pod("c1", "bank", 7, use+", istio.io/use-waypoint-namespace: shop", "")
		pod("c1", "shop", 8,
			"gateway.networking.k8s.io/gateway-name: wp, gateway.istio.io/managed: istio.io-mesh-controller", "")
		expect("none")
		gateway("c1", "all")
		expect("[10.0.0.1]")
		gateway("c2", "workload")
		gateway("c3", "all")
		expect("[10.0.0.1 10.0.0.2]")
		put("c1", registry.Namespaces, "", "shop", use, "")
		expect("[10.0.0.1 10.0.0.2 10.0.0.4]")
		pod("c2", "shop", 5, use, "") // another cluster claims a local pod's address
		pod("c1", "bank", 2, "", "")
		expect("[10.0.0.1 10.0.0.4]")
		r.Drop(registry.Key{Cluster: "c1", Kind: registry.Pods,
			Name: registry.Name{Namespace: "bank", Name: "p2"}})
		expect("[10.0.0.1 10.0.0.2 10.0.0.4]")
		gateway("c1", "service")
		expect("none")
	})
}
