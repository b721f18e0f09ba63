package publish

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits"
)

// register adds the metrics of the leader's publishing progress.
func (p *Writer) register(reg prometheus.Registerer) {
	p.writes = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_publish_writes_total",
		Help: "Writes of published roots, by resource and outcome: ok, conflict with another manager, or failed. " +
			"Failed writes are retried.",
	}, []string{"resource", "outcome"})
	reg.MustRegister(p.writes, progress{p})
	limits.DeclareCapacity(reg, "published_configmaps", func() (used, limit int64) {
		_, maps := p.parts()
		if maps == nil {
			return 0, 0
		}
		maps.mu.Lock()
		defer maps.mu.Unlock()
		return int64(len(maps.objects)), maxObjects
	})
}

var (
	objectsDesc = prometheus.NewDesc("chancery_publish_objects",
		"Objects with published roots, by resource and state: current, waiting, failing, or left to another "+
			"manager. Reported only by the leader.", []string{"resource", "state"}, nil)
	generation = prometheus.NewDesc("chancery_publish_generation",
		"Generation of the published roots. Reported only by the leader.", nil, nil)
)

// progress counts objects when it is asked.
type progress struct{ p *Writer }

// Describe implements prometheus.Collector.
func (progress) Describe(out chan<- *prometheus.Desc) { out <- objectsDesc; out <- generation }

// Collect implements prometheus.Collector.
func (c progress) Collect(out chan<- prometheus.Metric) {
	want := c.p.want.Load()
	b, m := c.p.parts()
	if want == nil || (b == nil && m == nil) {
		return
	}
	out <- prometheus.MustNewConstMetric(generation, prometheus.GaugeValue, float64(want.Generation))
	if b != nil {
		n := b.countCurrent(*want)
		out <- prometheus.MustNewConstMetric(objectsDesc, prometheus.GaugeValue, float64(n), trustBundles, "current")
		out <- prometheus.MustNewConstMetric(objectsDesc, prometheus.GaugeValue, float64(2-n), trustBundles, "waiting")
	}
	if m == nil {
		return
	}
	states := map[string]int{"current": 0, "waiting": 0, "failing": 0, "left": 0}
	m.mu.Lock()
	m.eachState(*want, func(_ objectKey, _ *object, state string) { states[state]++ })
	m.mu.Unlock()
	for state, n := range states {
		out <- prometheus.MustNewConstMetric(objectsDesc, prometheus.GaugeValue, float64(n), "configmaps", state)
	}
}
