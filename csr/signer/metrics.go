package signer

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics counts the outcomes of requests. The label resource is that of their Kind.
type metrics struct {
	decided *prometheus.CounterVec
	failed  *prometheus.CounterVec
	reg     prometheus.Registerer
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		decided: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_kubernetes_requests_total",
			Help: "Decisions on Kubernetes certificate requests, by resource and outcome: ok, or the reason.",
		}, []string{"resource", "outcome"}),
		failed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_kubernetes_status_failures_total",
			Help: "Failed status updates of Kubernetes certificate requests; each is retried.",
		}, []string{"resource"}),
		reg: reg,
	}
	m.decided = registerOnce(reg, m.decided)
	m.failed = registerOnce(reg, m.failed)
	return m
}

// registerOnce registers counters, or returns those that another controller has registered.
func registerOnce(reg prometheus.Registerer, c *prometheus.CounterVec) *prometheus.CounterVec {
	err := reg.Register(c)
	if other, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		return other.ExistingCollector.(*prometheus.CounterVec)
	} else if err != nil {
		panic(err)
	}
	return c
}

func (m *metrics) outcome(resource, outcome string) {
	m.decided.WithLabelValues(resource, outcome).Inc()
}

func (m *metrics) waiting(resource string, count func() float64) {
	m.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_kubernetes_requests_waiting", Help: "Pending Kubernetes certificate requests, on the leader.",
		ConstLabels: prometheus.Labels{"resource": resource},
	}, count))
}
