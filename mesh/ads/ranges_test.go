package ads

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

func TestPublicRanges(t *testing.T) {
	r := ranges{}
	expect := func(want []netip.Prefix) {
		t.Helper()
		if r.updateLists(); !slices.Equal(r.of("shop"), want) {
			t.Errorf("got %.100v, want %v", r.of("shop"), want)
		}
	}
	for _, ip := range []string{"10.1.2.3", "240.0.0.1", "fd00::1", "34.118.224.1", "34.118.239.9", "2600:1f00:1::1"} {
		r.add(netip.MustParseAddr(ip), "", 1)
	}
	r.add(netip.MustParseAddr("34.118.224.1"), "", -1)
	expect(prefixes("34.118.0.0/16", "2600:1f00::/32"))
	r.add(netip.MustParseAddr("34.118.239.9"), "", -1)
	for _, namespace := range []string{"", "shop"} {
		for _, n := range []int{1, -1} {
			for i := range maxRanges {
				r.add(netip.AddrFrom4([4]byte{byte(11 + i>>8), byte(i), 0, 1}), namespace, n)
			}
			expect(map[int][]netip.Prefix{1: allRanges, -1: prefixes("2600:1f00::/32")}[n])
		}
	}
}

func TestTheProxiesOfANamespaceShareItsRanges(t *testing.T) {
	r := ranges{}
	r.add(netip.MustParseAddr("35.1.0.1"), "shop", 1)
	for _, step := range []struct {
		shared int
		want   []netip.Prefix
	}{{1, prefixes("34.1.0.0/16", "35.1.0.0/16")}, {-1, prefixes("35.1.0.0/16")}} {
		r.add(netip.MustParseAddr("34.1.0.1"), "", step.shared)
		r.updateLists()
		first := r.of("shop")
		if r.updateLists(); !slices.Equal(first, step.want) || &r.of("shop")[0] != &first[0] {
			t.Errorf("got %v, want %v, and the same list again", first, step.want)
		}
	}
}

// A tenant can list any address, but only its own connections then depend on an agent and a server.
func TestInvariant13LocalAddressesMakeOnlyTheirNamespaceAsk(t *testing.T) {
	endpoint := netip.MustParseAddr("34.1.2.3")
	entry := netip.MustParseAddr("35.1.2.3")
	d := &mesh.Destination{
		Name: "tenant/db", Headless: true, LocalAddresses: map[string][]netip.Addr{"": {entry}},
		Ports: []mesh.Port{{Number: 443, Endpoints: []mesh.Endpoint{{Address: endpoint.String(), Port: 443, Local: true}}}},
	}
	marks := map[string]*mesh.Resource{mesh.PartialKey: {}}
	for _, r := range mesh.RangesOf(d) {
		marks[r.Key()] = new(mesh.Resource)
	}
	for name, table := range map[string]map[string]*mesh.Resource{
		"whole": {d.Name: {Destination: d}}, "partial": marks,
	} {
		c := &New(Config{Cluster: "east"}).catalog
		c.apply(notify.Update[*mesh.Resource]{Full: true, Put: table})
		if got := c.publicRanges("tenant"); !slices.Equal(got, prefixes("34.1.0.0/16", "35.1.0.0/16")) {
			t.Errorf("%s table: the tenant asks about %v", name, got)
		}
		if got := c.publicRanges("shop"); len(got) > 0 {
			t.Errorf("%s table: another namespace asks about %v", name, got)
		}
		for _, ip := range []netip.Addr{endpoint, entry} {
			a := netip.AddrPortFrom(ip, 443)
			if m := c.find("tenant", a); m.pending != (name == "partial") || m.known() != (name == "whole") {
				t.Errorf("%s table: the tenant finds %+v at %s", name, m, a)
			}
			if m := c.find("shop", a); m.pending || m.known() {
				t.Errorf("%s table: another namespace finds %+v at %s", name, m, a)
			}
		}
	}
}

// A range that starts with private addresses may also have public ones.
func TestPartlyPrivateRangesAreAskedAbout(t *testing.T) {
	r := ranges{}
	for _, p := range prefixes("10.1.0.0/16", "192.0.0.0/16", "192.168.0.0/16", "fd00::/32") {
		r.addRange(mesh.Range{Prefix: p}, 1)
	}
	if r.updateLists(); !slices.Equal(r.of("shop"), prefixes("192.0.0.0/16")) {
		t.Errorf("got %v", r.of("shop"))
	}
}
