package health

import (
	"crypto/x509"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Expiries collects the seconds until certificates expire, read at each scrape.
type Expiries struct {
	Name, Help string
	Read       func() map[string]time.Time // expiry by certificate name
}

func (e Expiries) desc() *prometheus.Desc {
	return prometheus.NewDesc(e.Name, e.Help, []string{"certificate"}, nil)
}

// Describe implements prometheus.Collector.
func (e Expiries) Describe(ch chan<- *prometheus.Desc) { ch <- e.desc() }

// Collect implements prometheus.Collector.
func (e Expiries) Collect(ch chan<- prometheus.Metric) {
	for name, end := range e.Read() {
		ch <- prometheus.MustNewConstMetric(e.desc(), prometheus.GaugeValue, time.Until(end).Seconds(), name)
	}
}

// RemainingRatio returns the share of a certificate's lifetime that is left. It is negative after expiry.
func RemainingRatio(c *x509.Certificate) float64 {
	return time.Until(c.NotAfter).Seconds() / max(c.NotAfter.Sub(c.NotBefore).Seconds(), 1)
}
