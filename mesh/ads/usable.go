package ads

import (
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/api/mesh"
)

// Usable returns the endpoints of a port that a proxy on a node in a zone chooses from, while it can reach one of them.
// The destination is the result of For.
func Usable(d *mesh.Destination, port uint16, node, zone string) []mesh.Endpoint {
	d = onNode(d, node, zone)
	all := usablePort(d, portOf(d, port), netip.Addr{}, nil).Endpoints
	return slices.DeleteFunc(slices.Clone(all), func(e mesh.Endpoint) bool { return e.Fallback > 0 })
}
