package federation

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/trust"
)

// metrics exports the age of bundles and the results of fetches.
type metrics struct{ controller *Controller }

var (
	rootsDesc = prometheus.NewDesc("chancery_trust_bundle_roots",
		"Roots in the bundle of a trust domain. With 0, none of its certificates are trusted.",
		[]string{"trust_domain"}, nil)
	sequenceDesc = prometheus.NewDesc("chancery_trust_bundle_sequence",
		"The spiffe_sequence of the bundle of a local or federated trust domain.", []string{"trust_domain"}, nil)
	sinceDesc = prometheus.NewDesc("chancery_trust_bundle_since_timestamp_seconds",
		"When the bundle of a federated trust domain was last updated.", []string{"trust_domain"}, nil)
	successDesc = prometheus.NewDesc("chancery_federation_success_timestamp_seconds",
		"When this server last fetched the bundle of a federated trust domain; 0 if not since it started. "+
			"Only the leader fetches on schedule.", []string{"trust_domain"}, nil)
	failingDesc = prometheus.NewDesc("chancery_federation_failing",
		"1 if this server's last fetch of a federated bundle failed, else 0.", []string{"trust_domain"}, nil)
	failuresDesc = prometheus.NewDesc("chancery_federation_failures_total", "Failed fetches of a federated bundle.",
		[]string{"trust_domain"}, nil)
)

// Describe implements prometheus.Collector.
func (m metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{rootsDesc, sequenceDesc, sinceDesc, successDesc, failingDesc, failuresDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector. It does not block.
func (m metrics) Collect(ch chan<- prometheus.Metric) {
	send := func(d *prometheus.Desc, kind prometheus.ValueType, value float64, td trust.Domain) {
		ch <- prometheus.MustNewConstMetric(d, kind, value, td.String())
	}
	k := m.controller.known()
	if k.own != nil { // not k.served, which an invalid JWT key empties
		sequence := k.document.Of(m.controller.config.Domain).Sequence()
		for _, b := range append([]*trust.Bundle{k.own}, k.own.MigrationBundles()...) {
			send(rootsDesc, prometheus.GaugeValue, float64(len(b.Roots())), b.Domain())
			send(sequenceDesc, prometheus.GaugeValue, float64(sequence), b.Domain())
		}
	}
	for td, f := range k.byDomain {
		if k.own.Of(td) != nil || f.bundle == nil {
			continue
		}
		send(rootsDesc, prometheus.GaugeValue, float64(len(f.bundle.Roots)), td)
		send(sequenceDesc, prometheus.GaugeValue, float64(f.bundle.Sequence), td)
		send(sinceDesc, prometheus.GaugeValue, float64(f.stored.Since.Unix()), td)
	}
	truth := map[bool]float64{true: 1}
	fetches := m.controller.peers.Load().poller.Status()
	if followed := m.controller.config.Followed; followed != nil {
		fetches = append(fetches, followed()...)
	}
	for _, s := range fetches {
		td := s.Relationship.Domain
		at := 0.0
		if !s.LastSuccess.IsZero() {
			at = float64(s.LastSuccess.Unix())
		}
		send(successDesc, prometheus.GaugeValue, at, td)
		send(failingDesc, prometheus.GaugeValue, truth[s.Error != ""], td)
		send(failuresDesc, prometheus.CounterValue, float64(s.Failures), td)
	}
}
