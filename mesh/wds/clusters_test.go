package wds

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestInvariant13NoClusterBypassesAnothersWaypoint(t *testing.T) {
	inMesh(t, "a Gateway with the name of a Service", func(m *mesh) {
		m.waypoint("c1/shop/wp", 9, "all")
		m.service("c1/shop/cart", 1, useWaypoint, "")
		m.put(Gateways, "c2/shop/cart", "", hbone)
		m.expect("bank", "10.96.0.1", "c1/shop/wp")
	})
	inMesh(t, "a pod at an entry's address", func(m *mesh) {
		m.pod("c2/a/p", "192.0.2.1", "")
		m.expect("bank", "192.0.2.1", "c2/a/p")
		m.waypoint("c1/istio-system/wp", 9, "all")
		m.put(registry.ServiceEntries, "c1/istio-system/e", useWaypoint,
			"spec: {addresses: [192.0.2.1], hosts: [api.example]}")
		m.expect("bank", "192.0.2.1", "c1/istio-system/wp")
		m.config.Registry.Drop(keyAt(registry.ServiceEntries, "c1/istio-system/e"))
		m.expect("bank", "192.0.2.1", "c2/a/p")
	})
	inMesh(t, "a flood of Services", func(m *mesh) {
		m.put(registry.Namespaces, "c2//shop", "", "")
		m.service("c1/shop/cart", 1, "", "")
		m.service("c2/shop/a", 2, global, "")
		synctest.Wait()
		b := pkitest.Must(m.builderOf("c1"))
		m.expect("bank", "10.96.0.2", "c2/shop/a")
		synctest.Wait()
		for key := range b.quotas.shares["shop"] {
			_, rank := classify(key)
			name := key[len(prefixes[AddressType]):]
			if want := name == "c2//Pod/shop/a" || name == "shop/a.shop.svc.cluster.local"; b.quotas.remote(key, rank) != want {
				m.Errorf("%s is withheld first: %t", name, !want)
			}
		}
	})
}

func TestLostClusterKeepsItsWorkloadsAtOtherClustersZtunnels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := registry.New([]string{"c1", "c2"}, Gateways)
		sync := func(cluster string) {
			for _, kind := range r.Kinds() {
				r.Replace(cluster, kind, nil)
			}
		}
		sync("c1")
		start := time.Now()
		s := New(Config{
			Registry: r, TrustDomain: func() string { return "td" }, WaitUntil: start.Add(time.Minute),
			Logger: slog.New(slog.DiscardHandler),
		})
		defer s.Close()
		p := &pipe{t.Context(), make(chan *request, 1), make(chan *response, 1)}
		ended := make(chan error)
		p.requests <- &request{
			TypeUrl: AddressType, InitialResourceVersions: map[string]string{"c1//Pod/a/gone": "1", "c2//Pod/a/p": "1"},
		}
		go func() { ended <- s.Serve(t.Context(), "c1", "test", p) }()
		if removed := (<-p.responses).RemovedResources; !slices.Equal(removed, []string{"c1//Pod/a/gone"}) ||
			time.Since(start) < time.Minute {
			t.Errorf("after %s, the client must remove %q", time.Since(start), removed)
		}
		sync("c2")
		if err := <-ended; err == nil {
			t.Error("the client keeps c2's former workloads although that has synced")
		}
	})
}
