package revocation

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/limits"
)

func registerMetrics(r prometheus.Registerer, state func() *State) {
	gauge := func(name, help string, read func(*State) float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return read(state()) }))
	}
	declare := func(name string, read func(*State) (used, limit int)) {
		limits.DeclareCapacity(r, name, func() (int64, int64) {
			used, limit := read(state())
			return int64(used), int64(limit)
		})
	}
	declare("revocations", func(s *State) (int, int) { return len(s.Revocations), document.MaxRevocations })
	declare("revoked_certificates", func(s *State) (int, int) { return s.Entries, s.Limit })
	declare("revocation_record_bytes", func(s *State) (int, int) { return s.Shared, s.SharedMax })
	gauge("chancery_ca_revocations", "Revocations in the authority document.",
		func(s *State) float64 { return float64(len(s.Revocations)) })
	gauge("chancery_ca_crl_entries", "Certificates that are revoked and have not expired.", func(s *State) float64 {
		var n uint64
		for _, c := range s.Counts {
			n += c
		}
		return float64(n)
	})
	gauge("chancery_ca_crl_seconds_left", "Seconds until the earliest next update of a CRL; 0 if there is no CRL.",
		func(s *State) float64 { return secondsUntil(s.NextUpdate) })
	gauge("chancery_ca_crl_renewable_seconds_left",
		"Seconds until the earliest next update of a CRL that does not expire with its issuer; 0 if there is none.",
		func(s *State) float64 { return secondsUntil(s.Due) })
	gauge("chancery_ca_crl_failing",
		"1 if revocations or CRLs are not up to date, or if CRLs cannot be published, else 0.",
		func(s *State) float64 {
			if s.Err != nil || len(s.Off) > 0 {
				return 1
			}
			return 0
		})
}

func secondsUntil(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return time.Until(t).Seconds()
}
