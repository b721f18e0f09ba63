package ads

import (
	"net/netip"

	"github.com/chancery-project/chancery/internal/mesh"
)

// Usable returns the endpoints of a port that a proxy on a node chooses from. The destination is the result of For.
func Usable(d *mesh.Destination, port uint16, node string) []mesh.Endpoint {
	d = onNode(d, node)
	return usablePort(d, portOf(d, port), netip.Addr{}, nil).Endpoints
}
