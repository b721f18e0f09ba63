package ads

import (
	"strings"
	"sync"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// logLevel says which lines a proxy writes to standard output. Its reports to the agent and its metrics are separate
// logs, which do not depend on it.
type logLevel int

const (
	logAll logLevel = iota
	logExceptions
	logNothing
)

func (p *Proxy) logLevel() logLevel {
	switch {
	case p.NoAccessLog:
		return logNothing
	case p.AccessLog == mesh.LogExceptions:
		return logExceptions
	}
	return logAll
}

// outboundLogs has the log of each level, which the listeners of all destinations share.
var outboundLogs = sync.OnceValue(func() map[logLevel][]*accesslogv3.AccessLog {
	exceptions := anyFilter(flagged(), failedRequests(), satisfies("!"+toMeshPeer))
	return map[logLevel][]*accesslogv3.AccessLog{
		logAll: {accessLog(nil, outboundFields)}, logExceptions: {accessLog(exceptions, outboundFields)},
	}
})

// outbound returns the logs of an outbound proxy, with any further fields.
func (l logLevel) outbound(more ...map[string]string) []*accesslogv3.AccessLog {
	logs := outboundLogs()[l]
	if len(logs) == 0 || len(more) == 0 {
		return logs
	}
	return []*accesslogv3.AccessLog{accessLog(logs[0].Filter, append(more, outboundFields)...)}
}

// failedRequests selects the statuses from 400, and gRPC's errors, which have the status 200. Envoy takes UNKNOWN for
// the gRPC status of every other response.
func failedRequests() *logFilter {
	return anyFilter(&logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_StatusCodeFilter{
		StatusCodeFilter: &accesslogv3.StatusCodeFilter{Comparison: atLeast("chancery.log_status", 400)},
	}}, &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_GrpcStatusFilter{
		GrpcStatusFilter: &accesslogv3.GrpcStatusFilter{Exclude: true, Statuses: []accesslogv3.GrpcStatusFilter_Status{
			accesslogv3.GrpcStatusFilter_OK, accesslogv3.GrpcStatusFilter_UNKNOWN,
		}},
	}})
}

// inboundExceptions selects refusals, failures, audits and the denials of dry runs. CEL is too costly to evaluate for
// each request, so only the filter for connections uses it.
func inboundExceptions(http bool) *logFilter {
	fields := envoy.DecisionFields(http)
	// decided selects by the metadata behind a log field, whose format is %DYNAMIC_METADATA(NAMESPACE:KEY)%.
	decided := func(field string, value *matcherv3.ValueMatcher) *logFilter {
		namespace, key, _ := strings.Cut(strings.TrimPrefix(fields[field], "%DYNAMIC_METADATA("), ":")
		return hasMetadata(value, false, namespace, strings.TrimSuffix(key, ")%"))
	}
	denied := &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_StringMatch{StringMatch: exactly("denied")}}
	failed := satisfies(`has(connection.termination_details) || "` + closer.ReasonKey + `" in filter_state`)
	if http {
		failed = failedRequests()
	}
	return anyFilter(flagged(), failed,
		decided("audit", present(true)), decided("dry_run_deny", present(true)), decided("dry_run_allow_result", denied))
}
