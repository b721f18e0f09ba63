package ads

import (
	"strings"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
)

// This file lets a running proxy keep its connections when an agent from before 0.4.0 is replaced. Envoy reopens a
// listener's socket if its options change, which resets the connections that wait in it, and it closes the connections
// of a TCP chain that changes. So such a proxy gets neither keepalive on its listeners nor TCP retries until it restarts.
// Likewise, a proxy that got its listeners from 0.4.0 reports no handshakes until then.

// currentListener starts the version of each own listener that has both. A proxy reports its versions when it connects.
const currentListener = "2/"

// reportingListener starts the version of one that also reports handshakes. Release 0.4.0 takes it for a current one.
const reportingListener = currentListener + "h/"

// lacksMark reports whether a proxy has listeners, given by name, and no version of them starts with a mark.
func lacksMark(versions map[string]string, mark string) bool {
	for _, version := range versions {
		if strings.HasPrefix(version, mark) {
			return false
		}
	}
	return len(versions) > 0
}

// finishListeners marks a proxy's own listeners as current, or leaves out what the proxy cannot take without loss.
func (o *own) finishListeners(r *resources) {
	for i, encoded := range r.listeners {
		if !o.unreported {
			encoded.Version = reportingListener + encoded.Version
		} else if !o.earlierListeners {
			encoded.Version = currentListener + encoded.Version
		} else if l := new(listenerv3.Listener); encoded.Resource.UnmarshalTo(l) == nil { // or Envoy rejects it
			asEarlier(l)
			r.listeners[i] = newResource(encoded.Name, l)
		}
	}
}

// asEarlier removes a listener's socket options and TCP retries.
func asEarlier(l *listenerv3.Listener) {
	l.SocketOptions = nil
	for _, chain := range l.FilterChains {
		for i, f := range chain.Filters {
			if p := new(tcpproxyv3.TcpProxy); f.GetTypedConfig().UnmarshalTo(p) == nil {
				p.MaxConnectAttempts, p.BackoffOptions = nil, nil
				chain.Filters[i] = networkFilter(f.Name, p)
			}
		}
	}
}
