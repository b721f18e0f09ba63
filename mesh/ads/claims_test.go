package ads

import (
	"net/netip"
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

func TestInvariant13LocalAddressesCountOnlyInTheirNamespace(t *testing.T) {
	a := netip.MustParseAddrPort("240.0.0.1:80")
	d := &mesh.Destination{
		Name: "tenant/a.example.com", LocalAddresses: map[string][]netip.Addr{"": {a.Addr()}},
		Ports: []mesh.Port{{Number: a.Port()}},
	}
	cs := newClaims()
	all := addressesOf(d, "")
	for _, c := range all {
		cs.change(c, true, map[string]bool{})
	}
	if shared, local := cs.won(all), cs.of(a, "tenant"); len(shared) != 0 || len(local) != 1 ||
		local[0].precedence.direct() {
		t.Errorf("it has %v for all clients, and %v for its namespace", shared, local)
	}
	if len(cs.shared) != 0 || len(cs.local[a]) != 1 || len(cs.local[a]["tenant"]) != 1 {
		t.Errorf("claims: %v", cs)
	}
}
