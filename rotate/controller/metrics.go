package controller

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/planner"
)

// collector exports the state of rotations as metrics. It does no I/O.
type collector struct{ status func() planner.Status }

var (
	phaseDesc = prometheus.NewDesc("chancery_ca_rotation_phase",
		"1 for the current phase of the rotation; absent if none is in progress.",
		[]string{"kind", "reason", "phase"}, nil)
	sinceDesc = prometheus.NewDesc("chancery_ca_rotation_phase_seconds",
		"Time spent in the rotation's current phase; absent if none is in progress.", nil, nil)
	gateDesc = prometheus.NewDesc("chancery_ca_rotation_gate_passed",
		"1 if a gate of the rotation's phase has passed, else 0.", []string{"gate"}, nil)
	missingDesc = prometheus.NewDesc("chancery_ca_rotation_gate_missing",
		"Number of replicas or consumers that a gate is waiting for.", []string{"gate"}, nil)
	pauseDesc = prometheus.NewDesc("chancery_ca_rotation_paused",
		"1 if the rotation is paused, else 0; absent if none is in progress.", nil, nil)
	failingDesc = prometheus.NewDesc("chancery_ca_rotation_failing",
		"1 if this server is the leader and its last rotation step failed, else 0.", nil, nil)
)

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{phaseDesc, sinceDesc, gateDesc, missingDesc, pauseDesc, failingDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	send := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	s := c.status()
	send(failingDesc, process.Truth(s.Failure != ""))
	r := s.Rotation
	if r == nil {
		return
	}
	send(phaseDesc, 1, string(r.Kind), string(r.Reason), string(r.Phase))
	send(sinceDesc, time.Since(r.Since).Seconds())
	send(pauseDesc, process.Truth(r.Paused != nil))
	for _, g := range s.Gates {
		send(gateDesc, process.Truth(g.Passed), g.Name)
		if g.Want > 0 {
			send(missingDesc, float64(g.Want-min(g.Have, g.Want)), g.Name)
		}
	}
}
