package registry

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/mesh/capture"
)

// istioMetricsPort is where Istio's proxy serves its metrics. It is never captured.
const istioMetricsPort = 15090

// Capture describes which inbound ports of a pod lead to its proxy, if it has one. In the zero value, all ports do.
type Capture struct {
	Excluded []uint16
	// If Limited is set, only the ports in Only lead to the proxy.
	Limited bool
	Only    []uint16
}

// Has reports whether a port leads to the proxy.
func (c *Capture) Has(port uint16) bool {
	return !slices.Contains(c.Excluded, port) && (!c.Limited || slices.Contains(c.Only, port))
}

// captureOf reads the annotations of the injector that gave a pod its proxy. An invalid list exempts no port.
func captureOf(annotations map[string]string) (c Capture) {
	if _, istio := annotations["sidecar.istio.io/status"]; !istio {
		c.Excluded, _ = capture.ParsePorts(annotations["chancery.dev/exclude-inbound-ports"])
		return c
	}
	if list, ok := annotations["traffic.sidecar.istio.io/includeInboundPorts"]; ok && strings.TrimSpace(list) != "*" {
		only, err := capture.ParsePorts(list)
		return Capture{Limited: err == nil, Only: only} // Istio then ignores the exclusions
	}
	c.Excluded, _ = capture.ParsePorts(annotations["traffic.sidecar.istio.io/excludeInboundPorts"])
	c.Excluded = append(c.Excluded, istioMetricsPort)
	return c
}
