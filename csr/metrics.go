package csr

import (
	"cmp"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics holds the endpoint's metrics. Labels have few values: api (istio, linkerd, native, jwt, enroll),
// authenticator (token, mtls, machine, enroll, downstream, none) and outcome (ok or a reason constant).
type Metrics struct {
	requests       *prometheus.HistogramVec
	byOutcome      map[string]prometheus.Counter // the counters of ok, busy, not_ready and internal
	denied         prometheus.Counter            // all other outcomes
	deniedUnlogged prometheus.Counter
	panics         prometheus.Counter
	handshakes     prometheus.Counter // TLS handshakes that were refused
	recent         *Tally
}

// NewMetrics registers the metrics of the CSR endpoint.
func NewMetrics(r prometheus.Registerer) *Metrics {
	m := &Metrics{
		recent: NewTally(),
		requests: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "chancery_csr_request_seconds",
			Help:    "Time to answer a certificate request, by API, authenticator and outcome.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, 1, 5},
		}, []string{"api", "authenticator", "outcome"}),
		deniedUnlogged: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "chancery_csr_denials_not_logged_total",
			Help: "Refusals omitted from the audit log by its rate limit.",
		}),
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "chancery_csr_panics_total", Help: "Requests that panicked. Each is a bug.",
		}),
		handshakes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "chancery_csr_handshakes_refused_total",
			Help: "Connections closed because the TLS handshake queue was overloaded; agents retry.",
		}),
	}
	// Alerts use this counter, whose series all exist from the start. The histogram has too many label sets to create
	// them in advance, and Prometheus sees no increase in a series that has just appeared.
	results := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_csr_requests_total",
		Help: "Requests by result: ok, denied (the caller or its request), busy, not_ready or internal.",
	}, []string{"result"})
	m.byOutcome = map[string]prometheus.Counter{}
	m.denied = results.WithLabelValues("denied")
	for outcome, result := range map[string]string{
		outcome(nil): "ok", ReasonBusy: "busy", ReasonNotReady: "not_ready", ReasonInternal: "internal",
	} {
		m.byOutcome[outcome] = results.WithLabelValues(result)
	}
	r.MustRegister(results, m.requests, m.deniedUnlogged, m.panics, m.handshakes)
	return m
}

func (m *Metrics) observe(api, authenticator, outcome string, took time.Duration) {
	authenticator = cmp.Or(authenticator, "none")
	m.recent.Add(outcome)
	cmp.Or(m.byOutcome[outcome], m.denied).Inc()
	m.requests.WithLabelValues(api, authenticator, outcome).Observe(took.Seconds())
}

// Recent returns the counts of requests by outcome, which is ok or a reason constant.
func (m *Metrics) Recent() *Tally { return m.recent }
