package ads

import (
	"net/netip"
)

const (
	// apiServer is the Service of the Kubernetes API.
	apiServer = "default/kubernetes"
	// maxPreloaded limits the addresses that this Service can add to every proxy.
	maxPreloaded = 16
)

// preload treats the addresses of the Kubernetes API as dialed, so that the proxy has them while its agent or the
// servers are down. That includes the endpoints, which some clusters' clients dial. Each is decided like any other
// address, so rules and mesh.passthrough apply. It reports whether a target must be built.
func (d *demand) preload(cluster string) (added bool) {
	d.preloaded = d.preloaded[:0]
	e, ok := d.catalog.entries.Get(apiServer)
	if !ok {
		return false
	}
	use := func(a netip.AddrPort) {
		if len(d.preloaded) == maxPreloaded {
			return
		}
		d.preloaded = append(d.preloaded, a)
		added = d.touch(a, false) || added
	}
	for _, a := range e.addresses {
		use(a.address)
	}
	for _, p := range e.destination.Ports {
		for _, endpoint := range p.Endpoints {
			ip, err := netip.ParseAddr(endpoint.Address)
			if err == nil && (endpoint.Cluster == "" || endpoint.Cluster == cluster) {
				use(netip.AddrPortFrom(ip, endpoint.Port))
			}
		}
	}
	return added
}
