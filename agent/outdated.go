package agent

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
)

// The keys of Health.Outdated.
const (
	OutdatedAgent = "agent" // the servers refuse this agent as too old
	OutdatedProxy = "proxy" // this agent refuses proxies as too old
)

// ReasonOutdatedProxy is the reason with which an agent's report lists a proxy that it refuses to configure.
const ReasonOutdatedProxy = "proxy_outdated"

// reasonUnsupported is the reason with which a server refuses the stream of an agent that is too old.
const reasonUnsupported = "AGENT_UNSUPPORTED"

// outdated counts the parts that are refused as too old, by kind.
func (a *assembly) outdated() map[string]float64 {
	proxies := collect.Count(a.extensions.notices(nil), func(notice string) bool {
		return strings.HasPrefix(notice, syncwire.NoticeOutdatedProxy)
	})
	counts := map[string]float64{OutdatedProxy: float64(proxies)}
	if r := a.clientMetrics.Refusal(); r != nil && r.Reason == reasonUnsupported {
		counts[OutdatedAgent] = 1
	}
	return counts
}

// exportOutdated registers the gauge from which `chancery doctor` learns of those parts.
func (a *assembly) exportOutdated(metrics prometheus.Registerer) {
	for _, kind := range []string{OutdatedAgent, OutdatedProxy} {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "chancery_agent_outdated", ConstLabels: prometheus.Labels{"kind": kind},
			Help: "Parts that are refused as too old, by kind: agent (1 if the servers refuse this agent) or proxy (the " +
				"proxies that this agent refuses, up to 5).",
		}, func() float64 { return a.outdated()[kind] }))
	}
}
