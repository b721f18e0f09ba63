package agent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
)

var (
	readyDesc = prometheus.NewDesc("chancery_agent_ready", "1 if the agent is ready, else 0.", nil, nil)
	timeDesc  = prometheus.NewDesc("chancery_agent_time_seconds",
		"Unix time by the agent's clock. Subtract the sample's timestamp to get its offset from Prometheus.", nil, nil)
	ratioDesc = prometheus.NewDesc("chancery_agent_svid_remaining_ratio",
		"Share of an SVID's lifetime that is left, by SPIFFE ID; the lowest if pods share the ID.",
		[]string{"certificate"}, nil)
)

// healthCollector exports the agent's readiness and clock, and how close its SVIDs are to expiry.
type healthCollector struct {
	ready    func() error
	managers func() []*IdentityManager
}

// Describe implements prometheus.Collector.
func (c healthCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{readyDesc, timeDesc, ratioDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c healthCollector) Collect(ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(timeDesc, prometheus.GaugeValue, process.UnixSeconds())
	ch <- prometheus.MustNewConstMetric(readyDesc, prometheus.GaugeValue, process.Truth(c.ready() == nil))
	lowest := map[string]float64{}
	for _, k := range c.managers() {
		if id, _ := k.Current(); id != nil && !k.misannotated() {
			name := id.ID.String()
			ratio := health.RemainingRatio(id.Leaf())
			if other, ok := lowest[name]; !ok || ratio < other {
				lowest[name] = ratio
			}
		}
	}
	for name, ratio := range lowest {
		ch <- prometheus.MustNewConstMetric(ratioDesc, prometheus.GaugeValue, ratio, name)
	}
}
