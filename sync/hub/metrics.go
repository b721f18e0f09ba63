package hub

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits"
)

// register adds the metrics.
func (h *Hub) register(r prometheus.Registerer) {
	gauge := func(name, help string, read func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, read))
	}
	gauge("chancery_csr_agents", "Agents with a Sync stream.", func() float64 { n, _ := h.Counts(); return float64(n) })
	gauge("chancery_csr_agents_behind",
		"Agents with a Sync stream that have not acknowledged the last bundle and CRLs.", func() float64 {
			n, acknowledged := h.Counts()
			return float64(n - acknowledged)
		})
	gauge("chancery_csr_sync_version", "Version of the last update for agents; 0 before the first.", func() float64 {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.updates.current == nil {
			return 0
		}
		return float64(h.updates.current.version)
	})
	h.rejected = prometheus.NewCounter(prometheus.CounterOpts{Name: "chancery_csr_sync_refused_total",
		Help: "Updates that an agent rejected."})
	r.MustRegister(h.rejected)
	h.declareLimits(r)
}

// declareLimits exports the use and the size of the hub's own limits as metrics.
func (h *Hub) declareLimits(r prometheus.Registerer) {
	declare := func(name string, limit int, used func() int) {
		limits.DeclareCapacity(r, name, func() (int64, int64) {
			h.mu.Lock()
			defer h.mu.Unlock()
			return int64(used()), int64(limit)
		})
	}
	declare("agents", maxAgents, func() int { return len(h.streams) })
	declare("reported_svids", maxReported, func() int { return h.reports.svids })
	limits.DeclareCapacity(r, "naming_subscriptions", h.Naming.usage)
	h.config.Ledger.DeclareLimits(r)
}
