package ads

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/internal/notify"
)

// An inbound listener needs Envoy's inspectors to choose a chain before a TLS handshake. Envoy drops a connection whose
// end arrives while they wait, with all its data. A mesh client's cannot, because it waits for the handshake.
//
// A port that is DISABLE and declared as TCP has only one chain, and so needs no inspector. But Envoy drains all
// connections of a listener whose inspectors change. So a running proxy stops inspecting a port only after a drop there.
const (
	droppedLogName = "chancery-dropped"
	// uninspectedMark precedes each port without inspectors in the version of its listener, for a restarted agent.
	uninspectedMark = answeredMark + "u"

	droppedReason = "the client closed before the proxy had inspected its first bytes; if it sent any, they are lost"
	droppedRemedy = "give the client a proxy, or declare the port as TCP and set its mTLS mode to DISABLE"
)

// inspection holds the ports of one proxy, as clients dial them, that have no inspectors or have dropped connections.
type inspection struct {
	// skipped are the ports without inspectors in the last build, and before those in the build before it.
	skipped, before []uint16
	running         bool // the proxy may have connections
	dropped         map[uint16]int
}

// begin starts a build. accepted says that the proxy has accepted a configuration.
func (n *inspection) begin(accepted bool) {
	n.before = n.skipped
	n.skipped = nil
	n.running = n.running || accepted
}

// addTo gives a listener its inspectors. needless are the ports that can do without them.
func (n *inspection) addTo(l *listenerv3.Listener, needless []uint16) {
	skipped := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(needless))), func(port uint16) bool {
		return n.running && !slices.Contains(n.before, port) && n.dropped[port] == 0
	})
	n.skipped = append(n.skipped, skipped...)
	for _, inspector := range []*listenerv3.ListenerFilter{tlsInspector(), httpInspector()} {
		detect(l, &listenerv3.ListenerFilter{
			Name: inspector.Name, ConfigType: inspector.ConfigType, FilterDisabled: onPorts(skipped),
		})
	}
}

// mark adds the ports without inspectors to the versions of the inbound listeners.
func (n *inspection) mark(r *resources) {
	for _, l := range r.listeners {
		for _, port := range n.skipped {
			if strings.HasPrefix(l.Name, inboundCluster) {
				l.Version += fmt.Sprint(uninspectedMark, port)
			}
		}
	}
}

// restore reads those ports from the versions of a running proxy's listeners.
func (n *inspection) restore(versions map[string]string) {
	n.running = true
	n.skipped = nil
	for _, version := range versions {
		for _, rest := range strings.Split(version, uninspectedMark)[1:] {
			text, _, _ := strings.Cut(rest, answeredMark)
			if port, err := parsePort(text); err == nil {
				n.skipped = append(n.skipped, port)
			}
		}
	}
}

// droppedLogs returns the logs of an inbound listener for the connections that end during the inspection.
func droppedLogs(l *inboundLogger) []*accesslogv3.AccessLog {
	dropped := satisfies(`(!has(xds.filter_chain_name) || xds.filter_chain_name == "") && response.flags == 0`)
	report := agentLog(droppedLogName).(*grpclogv3.TcpGrpcAccessLogConfig)
	report.CommonConfig.BufferSizeBytes = nil // any client can cause these entries
	report.CommonConfig.BufferFlushInterval = durationpb.New(reportEvery / 10)
	logs := []*accesslogv3.AccessLog{newLog("dropped", dropped, report)}
	if !l.proxy.NoAccessLog {
		event := map[string]string{"event": EventDropped, "reason": droppedReason}
		logs = append(logs, accessLog(dropped, l.fields(noChain), openFields, event))
	}
	if l.proxy.Metrics {
		logs = append(logs, counter("inbound_dropped_total", 1, dropped))
	}
	return logs
}

// takeDropped counts an entry of droppedLogName, and logs the first of each port. That is no finding, because Envoy
// cannot tell a connection that lost data from a health check that sent none.
func (s *Server) takeDropped(ctx context.Context, id proxyID, e *datav3.AccessLogCommon) error {
	st, err := s.streamOf(ctx, id)
	if err != nil {
		return err
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	n := &st.config.inspection
	port := addrPortOf(e.GetDownstreamLocalAddress()).Port()
	if n.dropped[port] == 0 {
		if len(n.dropped) >= maxAnswered {
			return nil
		}
		if n.dropped == nil {
			n.dropped = map[uint16]int{}
		}
		st.logger.Info("a proxy dropped a connection", "workload", st.name(), "port", port, "reason", droppedReason,
			"remedy", droppedRemedy)
		st.config.stale = true
		notify.Wake(st.wake)
	}
	n.dropped[port]++
	return nil
}

// describeDropped returns a line for each port with dropped connections.
func describeDropped(dropped map[uint16]int) (lines []string) {
	for _, port := range slices.Sorted(maps.Keys(dropped)) {
		lines = append(lines, fmt.Sprintf("  port %d, dropped connections: %d (%s)", port, dropped[port], droppedReason))
	}
	return lines
}
