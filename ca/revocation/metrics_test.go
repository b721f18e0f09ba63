package revocation

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/authority"
)

// With default lifetimes every CRL expires with its issuer, and a retired issuer's runs out. That is not overdue.
func TestOnlyCRLsThatTheirIssuerOutlivesAreDue(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct{ issuer, left, due time.Duration }{
		{issuer: 2 * day, left: 2 * day},
		{issuer: 7 * day, left: 7 * day},
		{issuer: 30 * day, left: crlLifetime, due: crlLifetime},
	} {
		w := start(t, false, func(a *authority.Config) { a.IssuerTTL = c.issuer })
		registry := prometheus.NewRegistry()
		registerMetrics(registry, w.manager.State)
		if err := w.manager.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		got := map[string]time.Duration{}
		for _, f := range must(registry.Gather()) {
			got[f.GetName()] = time.Duration(f.Metric[0].GetGauge().GetValue() * float64(time.Second)).Round(day)
		}
		if got["chancery_ca_crl_seconds_left"] != c.left || got["chancery_ca_crl_renewable_seconds_left"] != c.due {
			t.Errorf("with an issuer of %s: %v", c.issuer, got)
		}
	}
}
