package ads

import (
	"net/netip"
	"testing"

	"github.com/chancery-project/chancery/internal/lib/feed"
	"github.com/chancery-project/chancery/internal/mesh"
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
		x.apply(feed.Update[*mesh.Resource]{Put: map[string]*mesh.Resource{
			shared.Name: {Destination: shared}, c.rival.Name: {Destination: &c.rival},
		}})
		for namespace, want := range map[string]string{"shop": c.shop, "bank": c.bank} {
			if got := x.find(namespace, at).entry.destination.Name; got != want {
				t.Errorf("with %+v, %s reaches %s; want %s", c.rival, namespace, got, want)
			}
		}
	}
}
