package fetch

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
)

func (f *Fetcher) registerMetrics(reg prometheus.Registerer) {
	p := promauto.With(reg)
	f.fetches = p.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_policy_jwks_fetches_total", Help: "Fetches of JWT issuer key sets, by result (ok, error).",
	}, []string{"result"})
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
			n += min(1, len(st.owners)) // unused sources are not counted, as they can be dropped
		}
		return n
	})
	declare("jwks_bytes", MaxTotal, func() int { return f.total })
}

// count returns how many of the needed key sets are in a state: "fresh", "kept" or "never".
func (f *Fetcher) count(state string) float64 {
	return float64(collect.Count(f.Status(), func(s Status) bool {
		switch {
		case s.Fetched.IsZero():
			return state == "never"
		case s.Error != "":
			return state == "kept"
		}
		return state == "fresh"
	}))
}
