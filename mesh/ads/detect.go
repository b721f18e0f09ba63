package ads

import (
	"fmt"
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	tcpstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy/wasm/hop"
)

// A client's proxy detects protocols in a TCP chain, with policy/wasm/hop. That chain connects to the destination
// itself, unless the first bytes are for Envoy to read. Then it hands the connection on by a hop.

// webPorts are customary for HTTP or HTTPS, and for no protocol in which the server speaks first. There, the proxy
// waits for the client: pools open connections before they need them, and those that were taken for TCP fail.
var webPorts = []uint16{80, 443, 3000, 5000, 8000, 8008, 8080, 8081, 8443, 8888, 9080, 9090}

// detected reports whether the client's proxy detects a port's protocol, to announce it to the server's.
func detected(p *mesh.Port) bool { return p.Protocol == mesh.Unknown && usesMeshTLS(p) }

func usesMeshTLS(p *mesh.Port) bool { return p.TLS.Mode == mesh.Auto || p.TLS.Mode == mesh.MeshMutual }

// protocolIs returns the condition in CEL that the detected protocol is one of these.
func protocolIs(protocols ...string) string {
	list := ""
	for _, p := range protocols {
		list += fmt.Sprintf("b%q, ", p)
	}
	return fmt.Sprintf("filter_state[%q] in [%s]", hop.ProtocolKey, list)
}

// either returns a format string that yields one of two texts, by a condition in CEL.
func either(condition, then, otherwise string) string {
	return fmt.Sprintf("%%CEL(%s ? %q : %q)%%", condition, then, otherwise)
}

// detecting returns the filters of a chain that waits for the client's first bytes, and then gives the connection to
// a TCP proxy. cluster is the format string of its cluster. A patient chain waits without a limit, and others for
// hop.Delay.
func detecting(
	patient bool, cluster string, p *tcpproxyv3.TcpProxy, more ...*statev3.FilterStateValue,
) []*listenerv3.Filter {
	mode := hop.Timed
	if patient {
		mode = hop.Patient
	}
	p.MaxEarlyDataBytes = bufferLimit
	p.AccessLog = onlyIf(p.AccessLog, endedConnections())
	start := networkFilter("detect",
		&tcpstatev3.Config{OnNewConnection: []*statev3.FilterStateValue{textState(hop.DetectKey, mode)}})
	return slices.Insert(hopFilters(cluster, p, more...), 0, start)
}

// detectedKey is the filter state of a connection that a detecting chain has handed on as HTTP.
const detectedKey = "chancery.detected"

// detectingChain returns the chain for a port in the mesh. It tells the server's proxy the result by ALPN.
func detectingChain(to upstream, port uint16, logs []*accesslogv3.AccessLog) *listenerv3.FilterChain {
	alpn := filterState("envoy.network.application_protocols", fmt.Sprintf(`%%CEL(%s ? "" : %s ? %q : %s ? %q : %q)%%`,
		lacksMeshTLS, protocolIs(hop.HTTP1, hop.HTTP2), alpnHTTP+","+alpnTCP, protocolIs(hop.Late), alpnLate+","+alpnTCP,
		alpnTCP))
	alpn.SkipIfEmpty = true
	state := shared(alpn, textState(detectedKey, "1"), textState(dialedAtKey, dialedAt))
	cluster, p := to.afterDetection(logs)
	return &listenerv3.FilterChain{
		Name: "detect", Filters: detecting(slices.Contains(webPorts, port), cluster, p, state...),
	}
}

// ifDetected selects a chain for a connection that detectingChain has handed on, and otherwise another.
func ifDetected(then, otherwise string) *matcher {
	key := input("detected", &inputsv3.FilterStateInput{Key: detectedKey})
	return byValue(key, map[string]*onMatch{"1": useChain(then)}, useChain(otherwise))
}
