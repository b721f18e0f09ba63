package client

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/process"
)

// Metrics holds the metrics of the Sync stream.
type Metrics struct {
	connected       atomic.Int32 // open streams
	lastUpdate      prometheus.Gauge
	updates         *prometheus.CounterVec // by result
	inconsistencies *prometheus.CounterVec // by kind
	registry        prometheus.Registerer  // has the agent's limits; may be nil

	refusal atomic.Pointer[Refused] // of the last attempt to open a stream, or nil

	selfReport atomic.Pointer[selfReport] // never nil
	reported   notify.Signal              // selfReport has changed
}

// NewMetrics registers the metrics. The registerer may be nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	m := &Metrics{
		registry: reg,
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
	m.SetSelfReport(process.DevelRelease, nil)
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_agent_sync_connected",
		Help: "Open streams over which the server keeps roots and CRLs up to date.",
	}, func() float64 { return float64(m.connected.Load()) })
	// A series that starts at 1 has no increase to alert on.
	for _, result := range []string{"applied", "refused", "older"} {
		m.updates.WithLabelValues(result)
	}
	for _, kind := range []string{"shrunk", "changed", "key", "malformed"} {
		m.inconsistencies.WithLabelValues(kind)
	}
	return m
}

// Connected reports whether a Sync stream is open.
func (m *Metrics) Connected() bool { return m.connected.Load() > 0 }

// Refusal returns why a server has refused the last Sync stream. It is nil if none has, or if a stream is open.
func (m *Metrics) Refusal() *Refused {
	if m.Connected() {
		return nil
	}
	return m.refusal.Load()
}

// maxNearLimits is how many limits a server accepts in a report.
const maxNearLimits = 20

// nearLimits returns the limits that the agent is near. Usage is rounded down to a twentieth of the limit, so that a
// fluctuating value does not cause a stream of reports.
func (m *Metrics) nearLimits() (all []*chanceryv1.Capacity) {
	for _, u := range limits.ReadCapacity(m.registry) {
		if u.Near() && len(all) < maxNearLimits {
			// Rounding up the last division keeps the result from falling just below its twentieth.
			used := (u.Used*20/u.Limit*u.Limit + 19) / 20
			all = append(all, &chanceryv1.Capacity{Name: u.Name, Used: used, Limit: u.Limit})
		}
	}
	return all
}
