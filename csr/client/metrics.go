package client

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics holds the metrics of the Sync stream.
type Metrics struct {
	connected       prometheus.Gauge
	lastUpdate      prometheus.Gauge
	updates         *prometheus.CounterVec // by result
	inconsistencies *prometheus.CounterVec // by kind
}

// NewMetrics registers the metrics. The registerer may be nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	m := &Metrics{
		connected: f.NewGauge(prometheus.GaugeOpts{
			Name: "chancery_agent_sync_connected",
			Help: "Open streams over which the server keeps roots and CRLs up to date.",
		}),
		lastUpdate: f.NewGauge(prometheus.GaugeOpts{
			Name: "chancery_agent_sync_last_update_timestamp_seconds",
			Help: "Unix time at which roots and CRLs were last applied.",
		}),
		updates: f.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_agent_sync_updates_total",
			Help: "Roots and CRLs from the server, by result (applied, refused, older).",
		}, []string{"result"}),
		inconsistencies: f.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_agent_log_inconsistencies_total",
			Help: "Checkpoints of issuance logs that contradict one seen before, " +
				"by kind (shrunk, changed, key, malformed).",
		}, []string{"kind"}),
	}
	// A series that starts at 1 has no increase to alert on.
	for _, result := range []string{"applied", "refused", "older"} {
		m.updates.WithLabelValues(result)
	}
	for _, kind := range []string{"shrunk", "changed", "key", "malformed"} {
		m.inconsistencies.WithLabelValues(kind)
	}
	return m
}
