package control

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// nonHTTPPorts returns the ports of a pod on which its Services expect no plain HTTP. A port is opaque if every such
// Service port has a name that starts with "tcp". Otherwise it may carry HTTPS, and counts as TLS.
func nonHTTPPorts(r *registry.Registry, cluster, namespace, pod string) map[uint16]policy.Protocol {
	ports := map[uint16]policy.Protocol{}
	name := registry.Name{Namespace: namespace, Name: pod}
	for _, in := range []string{cluster, registry.Files} {
		key := registry.Key{Cluster: in, Kind: registry.Pods, Name: name}
		for _, service := range r.ServicesOf(key) {
			for _, i := range r.Service(service) {
				addNonHTTPPorts(ports, i, key)
			}
		}
	}
	return ports
}

// addNonHTTPPorts adds the ports of a pod that one Service declares as TCP, or exposes as 443 or 8443 without a
// protocol.
func addNonHTTPPorts(ports map[uint16]policy.Protocol, i registry.Instance, pod registry.Key) {
	for _, e := range i.Endpoints {
		if e.Owner == nil || e.Owner.Key != pod {
			continue
		}
		for _, p := range i.Ports {
			usuallyTLS := p.Protocol == mesh.Unknown && slices.Contains([]uint16{443, 8443}, p.Number)
			switch port := e.Port(p); {
			case port == 0 || (p.Protocol != mesh.TCP && !usuallyTLS):
			case !strings.HasPrefix(p.Name, "tcp"):
				ports[port] = policy.ProtocolTLS
			case ports[port] != policy.ProtocolTLS:
				ports[port] = policy.ProtocolOpaque
			}
		}
	}
}
