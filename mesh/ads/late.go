package ads

import (
	"context"
	"sync"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	earlystatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/internal/notify"
)

// A connection is late if its client has sent nothing for detectFor. On a port where the application has answered HTTP
// and nothing else, a late connection is treated as HTTP. On any other port, it is treated as TCP whose server speaks
// first. Other connections are not affected, so no request changes the protocol of a client that has spoken.
const (
	// alpnLate is how a client's proxy announces a late connection.
	alpnLate = "chancery-late"
	// promptKey is the filter state of a connection that is not late.
	promptKey = "chancery.prompt"

	// undeclared is the suffix of an HTTP chain's twin, which reports the application's answers in answersLogName.
	undeclared     = "-undeclared"
	answersLogName = "chancery-answers"
	// othersLogName reports the connections that may show another protocol.
	othersLogName = "chancery-others"
	// answeredKey lists the ports with an answer, in the metadata of the application's clusters.
	answeredKey = "answered"
	maxAnswered = 100 // limits each list of ports
	// answeredMark precedes each port in the versions of resources, from which a restarted agent learns the ports. A
	// minus sign marks a port with another protocol. For example, a version ends with ";8080;-3306".
	answeredMark = ";"
)

// markPrompt is the listener filter that sets promptKey. It follows the inspectors of an inbound listener, so Envoy
// skips it when they time out.
var markPrompt = sync.OnceValue(func() *listenerv3.ListenerFilter {
	return listenerFilter("prompt", &earlystatev3.Config{OnAccept: []*statev3.FilterStateValue{textState(promptKey, "1")}})
})

// ifLate selects a chain for a connection that was late at this proxy.
func ifLate(chain string, otherwise *onMatch) *onMatch {
	prompt := input("prompt", &inputsv3.FilterStateInput{Key: promptKey})
	return nested(byValue(prompt, map[string]*onMatch{"1": otherwise}, useChain(chain)))
}

// reportingAnswers returns a copy of an HTTP chain that reports the application's answers, on the ports that
// answeredKey does not list yet. The status 400 does not count: servers of other protocols answer HTTP with 400, if at
// all.
func reportingAnswers(chain *listenerv3.FilterChain) *listenerv3.FilterChain {
	isNew := satisfies(`!(double(destination.port) in xds.cluster_metadata.filter_metadata["` + clusterMetadata + `"].` +
		answeredKey + `) && response.code_details == "via_upstream" && response.code != 400`)
	twin := proto.CloneOf(chain)
	twin.Name += undeclared
	editChain(twin, nil, func(m *hcmv3.HttpConnectionManager) {
		m.AccessLog = append(m.AccessLog, newLog("answers", isNew, agentLog(answersLogName)))
	})
	return twin
}

// reportingOthers makes a guarded TCP chain report each connection once, if it stays open. An HTTP server closes a
// connection with another protocol at once.
func reportingOthers(chain *listenerv3.FilterChain) *listenerv3.FilterChain {
	// Only a connection's first periodic entry comes within one and a half intervals.
	young := lasted(reportEvery * 3 / 2)
	young.GetDurationFilter().Comparison.Op = accesslogv3.ComparisonFilter_LE
	log := newLog("others", allFilters(onlyTypes(tcpPeriodic), young), agentLog(othersLogName))
	chain = proto.CloneOf(chain)
	editChain(chain, func(p *tcpproxyv3.TcpProxy) {
		p.AccessLog = append(p.AccessLog, log)
	}, nil)
	return chain
}

// agentLog returns a copy of usageLog with another name, by which StreamAccessLogs selects the handler.
func agentLog(name string) proto.Message {
	config := proto.CloneOf(usageLog.(*grpclogv3.TcpGrpcAccessLogConfig))
	config.CommonConfig.LogName = name
	return config
}

// takeAnswer records that the application has answered HTTP on the port of an entry of answersLogName.
func (s *Server) takeAnswer(ctx context.Context, id proxyID, e *datav3.AccessLogCommon) error {
	return s.recordAnswer(ctx, id, int(addrPortOf(e.GetDownstreamLocalAddress()).Port()))
}

// takeOther records another protocol for the port of an entry of othersLogName, if the application has sent anything.
func (s *Server) takeOther(ctx context.Context, id proxyID, e *datav3.AccessLogCommon) error {
	if e.GetUpstreamWireBytesReceived() == 0 {
		return nil
	}
	return s.recordAnswer(ctx, id, -int(addrPortOf(e.GetDownstreamLocalAddress()).Port()))
}

// recordAnswer adds a port to the answers of a proxy. The port is negative for a protocol other than HTTP.
func (s *Server) recordAnswer(ctx context.Context, id proxyID, port int) error {
	st, err := s.streamOf(ctx, id)
	if err == nil {
		st.mu.Lock()
		defer st.mu.Unlock()
		if st.config.answered.add(port) {
			st.config.stale = true
			notify.Wake(st.wake)
		}
	}
	return err
}
