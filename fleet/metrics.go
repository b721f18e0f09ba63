package fleet

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	contactDesc = prometheus.NewDesc("chancery_ca_downstream_contact_timestamp_seconds",
		"Unix time of a downstream cluster's last report; 0 if there was none. Up to 6 minutes old on a replica "+
			"that does not have the cluster's stream.", []string{"cluster"}, nil)
	issuerDesc = prometheus.NewDesc("chancery_ca_downstream_issuer_expiry_seconds",
		"Seconds until the issuer that a downstream cluster last reported expires; absent if it reported none.",
		[]string{"cluster"}, nil)
)

// Describe implements prometheus.Collector.
func (s *Monitor) Describe(ch chan<- *prometheus.Desc) {
	ch <- contactDesc
	ch <- issuerDesc
}

// Collect implements prometheus.Collector. It exports the clusters from which the parent expects reports.
func (s *Monitor) Collect(ch chan<- prometheus.Metric) {
	sent := map[string]bool{} // a repeated series would fail the whole scrape
	for _, c := range s.clusters.List() {
		name := c.GetName()
		if !c.GetFollows() || c.GetForgotten() != nil || sent[name] {
			continue
		}
		sent[name] = true
		contact := float64(c.GetLastContact().GetSeconds())
		ch <- prometheus.MustNewConstMetric(contactDesc, prometheus.GaugeValue, contact, name)
		if expiry := c.GetIssuerExpiry(); expiry != nil {
			left := time.Until(expiry.AsTime()).Seconds()
			ch <- prometheus.MustNewConstMetric(issuerDesc, prometheus.GaugeValue, left, name)
		}
	}
}

// Connected reports whether this replica is the leader, and its stream to the parent works.
func (f *Follower) Connected() bool { return f.connection().GetConnected() }
