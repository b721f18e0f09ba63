package control

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// OpaquePorts returns the ports of a pod on which its Services expect no plain HTTP. The value says whether the port
// may carry HTTPS. It is false only if every such Service port has a name that starts with "tcp". c may be nil.
func (c *Controller) OpaquePorts(cluster, namespace, pod string) map[uint16]bool {
	if c == nil {
		return nil
	}
	ports := map[uint16]bool{}
	name := registry.Name{Namespace: namespace, Name: pod}
	for _, in := range []string{cluster, registry.Files} {
		key := registry.Key{Cluster: in, Kind: registry.Pods, Name: name}
		for _, service := range c.registry.ServicesOf(key) {
			for _, i := range c.registry.Service(service) {
				addOpaquePorts(ports, i, key)
			}
		}
	}
	return ports
}

// addOpaquePorts adds the ports of a pod that one Service declares as TCP, or exposes as 443 or 8443 without a
// protocol.
func addOpaquePorts(ports map[uint16]bool, i registry.Instance, pod registry.Key) {
	for _, e := range i.Endpoints {
		if e.Owner == nil || e.Owner.Key != pod {
			continue
		}
		for _, p := range i.Ports {
			usuallyTLS := p.Protocol == mesh.Unknown && slices.Contains([]uint16{443, 8443}, p.Number)
			if port := e.Port(p); port != 0 && (p.Protocol == mesh.TCP || usuallyTLS) {
				ports[port] = ports[port] || !strings.HasPrefix(p.Name, "tcp")
			}
		}
	}
}
