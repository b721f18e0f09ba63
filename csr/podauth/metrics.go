package podauth

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
)

// metrics are a cluster's metrics.
type metrics struct {
	outcomes *prometheus.CounterVec
	ok       prometheus.Counter // outcomes of reason OK
	reviews  *prometheus.HistogramVec
	expired  prometheus.Counter
}

// newMetrics returns metrics that are not registered yet.
func newMetrics() *metrics {
	m := &metrics{
		outcomes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_kube_tokens_total",
			Help: "Token verifications, by denial reason, or OK.",
		}, []string{"reason"}),
		reviews: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "chancery_kube_token_review_seconds",
			Help:    "Time that the API server took for a TokenReview, by result: answer or error.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5},
		}, []string{"result"}),
		expired: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "chancery_kube_expired_tokens_accepted_total",
			Help: "Expired tokens of known pods that were accepted during an API server outage.",
		}),
	}
	m.ok = m.outcomes.WithLabelValues("OK")
	return m
}

// register registers the metrics, each with the label cluster. It adds those of the keys, unless the mode uses none,
// and those of the pods, unless that is nil.
func (m *metrics) register(
	reg prometheus.Registerer, cluster string, mode Mode, tokens *satoken.Verifier, pods *PodIndex,
) error {
	all := []prometheus.Collector{m.outcomes, m.reviews,
		lookups("hit", func() uint64 { return tokens.Stats().Hits }),
		lookups("miss", func() uint64 { return tokens.Stats().Misses })}
	if mode != Always {
		all = append(all,
			gauge("chancery_kube_jwks_keys", "Keys that tokens are verified with.",
				func() float64 { return float64(tokens.Stats().Keys) }),
			gauge("chancery_kube_jwks_loaded_timestamp_seconds", "When the keys were last loaded, or 0.", func() float64 {
				if t := tokens.Stats().Loaded; !t.IsZero() {
					return float64(t.Unix())
				}
				return 0
			}))
	}
	if pods != nil {
		all = append(all, m.expired,
			gauge("chancery_kube_outage_seconds", "How long the pod watch has been broken, or 0.", func() float64 {
				if lag, listed := pods.watch.Lag(time.Now()); listed && lag > maxNodeLag {
					return lag.Seconds()
				}
				return 0
			}),
			gauge("chancery_kube_pods", "Pods in the watch cache.", func() float64 { return float64(pods.size()) }),
			gauge("chancery_kube_pod_watch_synced", "1 if the pod watch is synced, else 0.", func() float64 {
				if pods.missing(time.Now()) != "" {
					return 0
				}
				return 1
			}))
	}
	reg = prometheus.WrapRegistererWith(prometheus.Labels{"cluster": cluster}, reg)
	var errs []error
	for _, x := range all {
		errs = append(errs, reg.Register(x))
	}
	return errors.Join(errs...)
}

func lookups(result string, value func() uint64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name:        "chancery_kube_token_cache_total",
		Help:        "Token cache lookups, by result: hit or miss.",
		ConstLabels: prometheus.Labels{"result": result},
	}, func() float64 { return float64(value()) })
}

func gauge(name, help string, value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
}

func (m *metrics) verified(err error) {
	if err == nil {
		m.ok.Inc()
		return
	}
	reason := csr.ReasonInternal
	if d, ok := errors.AsType[*csr.Denial](err); ok {
		reason = d.Reason
	}
	m.outcomes.WithLabelValues(reason).Inc()
}

func (m *metrics) reviewed(took time.Duration, answered bool) {
	result := "answer"
	if !answered {
		result = "error"
	}
	m.reviews.WithLabelValues(result).Observe(took.Seconds())
}
