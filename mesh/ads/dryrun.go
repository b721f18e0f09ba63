package ads

import (
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// A proxy logs the open connections and requests that enforcing a dry run would close. The agent decides which those
// are, and marks them through a filter; see mesh/ecds.

var (
	markFilter = policyFilter{closer.MarkFilter, closeFilter.message}

	// markFields replace the fields of the same names, which only the RBAC filters' metadata fills otherwise.
	markFields = map[string]string{
		"event": "would_close", "reason": stateText(closer.WhyKey), "audit": stateText(closer.AuditKey),
		"dry_run_deny": stateText(closer.DenyKey), "dry_run_allow_result": stateText(closer.AllowKey),
	}
)

// markedLog returns the log of the marked connections and requests. fields are those of the chain's ended ones.
func markedLog(fields []map[string]string) *accesslogv3.AccessLog {
	shown := allFilters(onlyTypes(tcpPeriodic, httpPeriodic), satisfies(stateStarts(closer.MarkKey, closer.ShownPrefix)))
	return accessLog(shown, append(slices.Clip(fields), markFields)...)
}

// addMarker adds markFilter to an inbound chain whose connections the agent reviews.
func addMarker(chain *listenerv3.FilterChain) {
	if i := slices.IndexFunc(chain.Filters, func(f *listenerv3.Filter) bool { return f.Name == closer.Filter }); i >= 0 {
		chain.Filters = slices.Insert(chain.Filters, i+1, markFilter.network(""))
	}
}
