package fetch

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/chancery-project/chancery/internal/limits"
)

type metrics struct {
	fetches *prometheus.CounterVec // by result
}

func newMetrics(reg prometheus.Registerer, f *Fetcher) *metrics {
	p := promauto.With(reg)
	m := &metrics{fetches: p.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_policy_jwks_fetches_total", Help: "Fetches of JWT issuer key sets, by result (ok, error).",
	}, []string{"result"})}
	for _, state := range []string{"fresh", "kept", "never"} {
		p.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "chancery_policy_jwks_sources",
			Help: "JWT issuer key sets that policies need, by state: fresh, kept (cached after a failed refresh), never " +
				"(never fetched; tokens are rejected).",
			ConstLabels: prometheus.Labels{"state": state},
		}, func() float64 { return f.count(state) })
	}
	declare := func(name string, limit int64, used func() int) {
		limits.DeclareCapacity(reg, name, func() (int64, int64) {
			f.mu.Lock()
			defer f.mu.Unlock()
			return int64(used()), limit
		})
	}
	declare("jwks_sources", MaxSources, func() (n int) {
		for _, st := range f.sources {
			n += min(1, len(st.owners)) // an unused one gives way
		}
		return n
	})
	declare("jwks_bytes", MaxTotal, func() int { return f.total })
	return m
}

func (m *metrics) fetched(err error) {
	result := "ok"
	if err != nil {
		result = "error"
	}
	m.fetches.WithLabelValues(result).Inc()
}

func (f *Fetcher) count(state string) float64 {
	n := 0
	for _, s := range f.Status() {
		is := "fresh"
		switch {
		case s.Fetched.IsZero():
			is = "never"
		case s.Error != "":
			is = "kept"
		}
		if is == state {
			n++
		}
	}
	return float64(n)
}
