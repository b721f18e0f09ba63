package ads

import (
	"net/netip"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

func TestAnOutsideAddressYieldsToEveryService(t *testing.T) {
	at := netip.MustParseAddrPort("192.0.2.1:80")
	addresses := map[string][]netip.Addr{"": {at.Addr()}}
	ports := []mesh.Port{{Number: 80}}
	endpoint := func(local bool) []mesh.Port {
		return []mesh.Port{{Number: 80, Endpoints: []mesh.Endpoint{{Address: "192.0.2.1", Port: 80, Local: local}}}}
	}
	shared := &mesh.Destination{Name: "a/shared", Addresses: addresses, Ports: ports, Outside: new(mesh.Outside)}
	for _, c := range []struct {
		rival      mesh.Destination
		shop, bank string
	}{
		{mesh.Destination{Addresses: addresses, Ports: ports}, "shop/x", "shop/x"},
		{mesh.Destination{Headless: true, Ports: endpoint(false)}, "shop/x", "shop/x"},
		{mesh.Destination{Headless: true, Ports: endpoint(true)}, "shop/x", shared.Name},
		{mesh.Destination{LocalAddresses: addresses, Ports: ports}, "shop/x", shared.Name},
		{mesh.Destination{LocalAddresses: addresses, Ports: ports, Outside: &mesh.Outside{Namespace: "shop"}},
			shared.Name, shared.Name},
	} {
		x := new(catalog)
		x.cluster.Store("")
		c.rival.Name = "shop/x"
		x.apply(notify.Update[*mesh.Resource]{Put: map[string]*mesh.Resource{
			shared.Name: {Destination: shared}, c.rival.Name: {Destination: &c.rival},
		}})
		for namespace, want := range map[string]string{"shop": c.shop, "bank": c.bank} {
			if got := x.find(namespace, at).entry.destination.Name; got != want {
				t.Errorf("with %+v, %s reaches %s; want %s", c.rival, namespace, got, want)
			}
		}
	}
}

func TestAReviewNeedsTheCurrentConfiguration(t *testing.T) {
	s := newStream(t.Context(), New(Config{}), new(Workload))
	s.inputs.proxy = new(Proxy)
	at := netip.MustParseAddrPort("192.0.2.1:80")
	expect := func(when string, want bool) {
		t.Helper()
		if got := s.mayAllow(&connection{dialed: at, upstream: at}); got != want {
			t.Errorf("%s, the connection stays open: %t", when, got)
		}
	}
	follow := func() {
		u, _ := s.server.catalog.entries.Since(0)
		s.version = u.Version
		s.config.outside.derive(&s.inputs)
	}
	expect("without a configuration", true)
	s.server.catalog.apply(notify.Update[*mesh.Resource]{Full: true})
	follow()
	expect("without an entry", false)
	d := &mesh.Destination{Name: "shop/x", Addresses: map[string][]netip.Addr{"": {at.Addr()}}}
	s.server.catalog.apply(notify.Update[*mesh.Resource]{Put: map[string]*mesh.Resource{d.Name: {Destination: d}}})
	expect("during an update", true)
	follow()
	expect("after it", false)
	s.server.catalog.setPod(mesh.PodAddress{IP: at.Addr()}, new(mesh.Pod), time.Now())
	expect("when the address has joined the mesh", true)
}

func TestAPermissionCoversOnlyItsBackendsAddress(t *testing.T) {
	all := []mesh.AccessRule{{Clients: []mesh.Selector{{}}}}
	d := &mesh.Destination{External: &mesh.External{Backends: []mesh.Backend{
		{Name: "allowed", Address: "a.test", Port: 1, Access: all}, {Name: "twin", Address: "a.test", Port: 1},
		{Name: "host", Address: "b.test", Port: 1}, {Name: "port", Address: "a.test", Port: 2},
	}}}
	for backend, want := range map[string]bool{"allowed": true, "twin": true, "host": false, "port": false} {
		if got := new(connectionReview).permits(d, 80, &connection{backend: backend}); got != want {
			t.Errorf("the connection to %s stays open: %t", backend, got)
		}
	}
}
