package adminapi

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
)

// metrics exports the store status: last confirmation, leadership and replica heartbeats.
type metrics struct {
	status   func() *health.Store
	document func() *document.Document
}

var (
	confirmedDesc = prometheus.NewDesc("chancery_ca_store_confirmed_timestamp_seconds",
		"When the store last confirmed the authority document.", nil, nil)
	failingDesc = prometheus.NewDesc("chancery_ca_store_failing",
		"1 if the last read of the store failed or returned a document that was rejected, else 0.", nil, nil)
	versionDesc = prometheus.NewDesc("chancery_ca_document_version",
		"Version of the authority document that this server uses.", nil, nil)
	leaderDesc = prometheus.NewDesc("chancery_ca_drives",
		"1 if the authority document names this server as the leader, else 0.", nil, nil)
	seenDesc = prometheus.NewDesc("chancery_ca_replica_seen_timestamp_seconds",
		"Last heartbeat of another replica, by that replica's clock; 0 if there was none.",
		[]string{"replica"}, nil)
)

// Describe implements prometheus.Collector.
func (m metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{confirmedDesc, failingDesc, versionDesc, leaderDesc, seenDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector. It does not block.
func (m metrics) Collect(ch chan<- prometheus.Metric) {
	send := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	truth := map[bool]float64{true: 1}
	s := m.status()
	send(confirmedDesc, unixOrZero(s.Confirmed))
	send(failingDesc, truth[s.Error != ""])
	send(versionDesc, float64(m.document().Version))
	send(leaderDesc, truth[s.Leader == s.Replica])
	sent := map[string]bool{}
	for _, r := range s.Replicas {
		// a name can briefly be listed twice
		if name := r.Name; !r.Own && r.DeclaredDead == nil && !sent[name] {
			sent[name] = true
			send(seenDesc, unixOrZero(r.Seen), name)
		}
	}
}

func unixOrZero(t *time.Time) float64 {
	if t == nil {
		return 0
	}
	return float64(t.Unix())
}
