package ads

import (
	"strings"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/internal/lib/lists"
)

// This file lets a running proxy keep its connections when an earlier agent is replaced. Envoy reopens a listener's
// socket if its options change, which resets the connections that wait in it, and it closes the connections of a chain
// that changes. So until it restarts, a proxy with listeners from 0.4.0 gets exactly those again: it reports no
// handshakes, and retries as that release did. One with older listeners also gets neither keepalive nor TCP retries.

// currentListener starts the version of each own listener that has both. A proxy reports its versions when it connects.
const currentListener = "2/"

// reportingListener starts the version of one that also reports handshakes. Release 0.4.0 takes it for a current one.
const reportingListener = currentListener + "h/"

// currentChain ends the name of a filter chain that takes new connections from its form of 0.6.0, which stays.
const currentChain = "-2"

// drainTime is Envoy's default for how long the connections of a changed listener may stay open.
const drainTime = 10 * time.Minute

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
			continue
		}
		l := new(listenerv3.Listener)
		if encoded.Resource.UnmarshalTo(l) != nil {
			continue // Envoy rejects it
		}
		withReleasedRetries(l)
		mark := currentListener
		if o.earlierListeners {
			asEarlier(l)
			mark = ""
		}
		r.listeners[i] = newResource(encoded.Name, l)
		r.listeners[i].Version = mark + r.listeners[i].Version
	}
}

// withReleasedRetries gives a listener the retries of 0.4.0, which take even a delivered GET to further endpoints.
func withReleasedRetries(l *listenerv3.Listener) {
	editProxies(l, func(*tcpproxyv3.TcpProxy) {}, func(m *hcmv3.HttpConnectionManager) {
		for _, host := range m.GetRouteConfig().GetVirtualHosts() {
			host.Routes = releasedRoutes(host.Routes)
		}
		for _, mapper := range m.GetLocalReplyConfig().GetMappers() {
			for _, added := range mapper.HeadersToAdd {
				if added.Header.Key == unsentHeader {
					added.Header.Value = "1"
				}
			}
		}
	})
}

func releasedRoutes(routes []*routev3.Route) (out []*routev3.Route) {
	mark := &routev3.HeaderMatcher{Name: unsentHeader}
	for _, r := range routes {
		if action := r.GetRoute(); proto.Equal(action.GetRetryPolicy(), retryUnsent()) {
			action.RetryPolicy = retryElsewhere(whenUnsent, mark)
			if r.Match.GetConnectMatcher() == nil {
				unsafe := proto.CloneOf(r)
				unsafe.Match.Headers = safeMethods(true)
				out = append(out, unsafe)
				action.RetryPolicy = retryElsewhere(whenUnsent+",reset", mark)
			}
		}
		out = append(out, r)
	}
	return out
}

// asEarlier removes a listener's socket options and TCP retries.
func asEarlier(l *listenerv3.Listener) {
	l.SocketOptions = nil
	editProxies(l, func(p *tcpproxyv3.TcpProxy) {
		p.MaxConnectAttempts = nil
		p.BackoffOptions = nil
	}, func(*hcmv3.HttpConnectionManager) {})
}

// announceDrain says when connections close, if a proxy that has just connected gets other listeners than it has. The
// agent knows only the versions of those, and so not which of their chains change.
func (s *stream) announceDrain(listeners []*resource) {
	changed := lists.Filter(listeners, func(r *resource) bool {
		had := s.listeners.initial[r.Name]
		return had != "" && had != r.Version
	})
	if len(changed) > 0 {
		s.closesAt = time.Now().Add(drainTime)
		s.logger.Warn("a running proxy gets changed listeners, as after an upgrade; the connections that use a "+
			"changed part close when its drain time ends", "workload", s.name(), "listener", changed[0].Name,
			"closesAt", s.closesAt.UTC().Format(time.RFC3339))
	}
}
