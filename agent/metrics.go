package agent

import (
	"fmt"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/pki"
)

// Expiries returns collectors for the remaining lifetime of the managers' SVIDs, roots and CRLs.
func Expiries(managers func() []*IdentityManager) []prometheus.Collector {
	crls := health.Expiries{
		Name: "chancery_agent_crl_expiry_seconds",
		Help: "Seconds until the next update of each served CRL, by the issuer's key (label certificate).",
		Read: func() map[string]time.Time {
			out := map[string]time.Time{}
			for _, k := range managers() {
				if id, _ := k.Current(); id != nil {
					maps.Copy(out, id.Bundle.CRLs().Ends())
				}
			}
			return out
		},
	}
	withheld := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_agent_crls_withheld",
		Help: "Identities whose proxies receive no CRLs, because the available CRLs would make them reject " +
			"peers that are not revoked.",
	}, func() float64 {
		n := collect.Count(managers(), func(k *IdentityManager) bool { return k.Withheld() != "" })
		return float64(n)
	})
	return []prometheus.Collector{svidExpiries(managers), crls, withheld}
}

func svidExpiries(managers func() []*IdentityManager) prometheus.Collector {
	return health.Expiries{
		Name: "chancery_agent_svid_expiry_seconds",
		Help: "Seconds until an SVID or root expires, by certificate (a SPIFFE ID, or root and its key identifier).",
		Read: func() map[string]time.Time {
			out := map[string]time.Time{}
			for _, k := range managers() {
				id, _ := k.Current()
				if id == nil {
					continue
				}
				if first, ok := out[id.ID.String()]; !ok || id.NotAfter().Before(first) { // pods can share an ID
					out[id.ID.String()] = id.NotAfter()
				}
				for _, r := range id.Bundle.All() {
					out[fmt.Sprintf("root %x", pki.KeyID(r))] = r.NotAfter
				}
			}
			return out
		},
	}
}

// CountRenewals returns a function that counts renewal attempts and records the time of the last success.
func CountRenewals(reg prometheus.Registerer) func(error) {
	last := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "chancery_agent_last_renewal_timestamp_seconds", Help: "Unix time of the last successful SVID renewal.",
	})
	tries := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_agent_renewals_total", Help: "SVID renewal attempts, by result (ok, error).",
	}, []string{"result"})
	reg.MustRegister(last, tries)
	succeeded := tries.WithLabelValues("ok")
	failed := tries.WithLabelValues("error")
	return func(err error) {
		if err != nil {
			failed.Inc()
			return
		}
		succeeded.Inc()
		last.SetToCurrentTime()
	}
}

// Evidence returns collectors for the state of the managers' consumers.
func Evidence(managers func() []*IdentityManager) []prometheus.Collector {
	gauge := func(name, help string, read func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, read)
	}
	// states returns the number of consumers, the lowest bundle generation that the agent and all consumers have
	// acknowledged, and the newest generation that the agent serves.
	states := func() (consumers, lowest, newest uint64) {
		counted := map[any]bool{} // the pods of a node share one table
		for i, k := range managers() {
			var own uint64
			if id, _ := k.Current(); id != nil {
				own = id.Bundle.Generation()
			}
			acknowledged := own
			if k.config.Table != nil && !counted[k.config.Table] {
				counted[k.config.Table] = true
				s := k.config.Table.State(own)
				if consumers += uint64(s.Consumers); s.Consumers > 0 {
					acknowledged = min(own, s.Generation)
				}
			}
			newest = max(newest, own)
			if i == 0 || acknowledged < lowest {
				lowest = acknowledged
			}
		}
		return consumers, lowest, newest
	}
	return []prometheus.Collector{
		gauge("chancery_agent_consumers",
			"Processes that received an SVID that has not expired, whether or not they are connected.", func() float64 {
				n, _, _ := states()
				return float64(n)
			}),
		gauge("chancery_agent_bundle_generation",
			"Generation of the trust bundle being served; 0 until the first bundle arrives over Sync.", func() float64 {
				_, _, n := states()
				return float64(n)
			}),
		gauge("chancery_agent_acknowledged_generation",
			"Lowest bundle generation acknowledged by the agent and all its consumers; 0 if it is unknown for any "+
				"consumer.", func() float64 {
				_, n, _ := states()
				return float64(n)
			}),
	}
}
