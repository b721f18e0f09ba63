package ads

import (
	"net/netip"
	"slices"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/chancery-project/chancery/mesh"
)

// Envoy selects a filter chain before it can wait for anything, so an on-demand proxy handles HTTP and protocol
// detection in internal listeners. All destinations share them. They use the cluster innerPrefix+ADDRESS.
const (
	innerPrefix = "inner|"
	// outsidePrefix starts the names of the internal listeners for destinations outside the mesh. Unlike the others,
	// they close the connections that are no longer allowed; see addOutsideReports.
	outsidePrefix = "outside|"
)

// innerListenerOf names the internal listener for a port, or returns "" if the port is proxied as TCP.
func innerListenerOf(p *mesh.Port) (name string) {
	switch {
	case p.Protocol == mesh.HTTP || p.Protocol == mesh.HTTP2:
		name = "http"
	case !detected(p):
		return ""
	case slices.Contains(webPorts, p.Number):
		name = "detect-web"
	default:
		name = "detect"
	}
	if p.RewriteHost {
		name += "-rewrite"
	}
	return innerPrefix + name
}

// innerListeners returns every listener that innerListenerOf can name. With egress, it also returns those of
// outsidePrefix.
func innerListeners(log logLevel, egress bool) (all []*listenerv3.Listener) {
	add := func(prefix string, to dialedCluster, p mesh.Port) {
		all = append(all, makeInternal(outboundListener(netip.AddrPort{}, to, &p, log), prefix+innerListenerOf(&p)))
	}
	// These sample ports stand for the listeners "http", "detect-web" and "detect".
	for _, p := range []mesh.Port{{Protocol: mesh.HTTP}, {Number: webPorts[0]}, {}} {
		add("", dialedCluster{}, p)
		p.RewriteHost = true
		add("", dialedCluster{}, p)
	}
	if egress {
		outside := dialedCluster{awaitsDNS: true}
		add(outsidePrefix, outside, mesh.Port{Protocol: mesh.TCP})
		add(outsidePrefix, outside, mesh.Port{Protocol: mesh.HTTP})
		add(outsidePrefix, outside, mesh.Port{Protocol: mesh.HTTP, RewriteHost: true})
	}
	return all
}
