package sds

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Metrics holds the server's metrics. Labels are bounded: resources are counted by kind, never by name.
type Metrics struct {
	streams  *prometheus.GaugeVec   // by api
	pushes   *prometheus.CounterVec // by api
	acks     *prometheus.CounterVec // by api
	nacks    *prometheus.CounterVec // by resource kind
	unknown  *prometheus.CounterVec // by resource kind
	refusals *prometheus.CounterVec // by reason
	kept     *prometheus.CounterVec // by reason
	refused  prometheus.Counter     // the sum of refusals, whose reasons are not known in advance
}

// NewMetrics registers the server's metrics. With a nil registerer they are not exported.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	counter := func(name, help, label string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: "chancery_agent_" + name, Help: help}, []string{label})
	}
	m := &Metrics{
		streams: f.NewGaugeVec(prometheus.GaugeOpts{
			Name: "chancery_agent_streams",
			Help: "Open SDS and Workload API streams, by API (sds_sotw, sds_delta, workload_x509_svid, " +
				"workload_x509_bundles, workload_jwt_bundles).",
		}, []string{"api"}),
		pushes: counter("pushes_total", "Responses sent on SDS and Workload API streams, by API.", "api"),
		acks:   counter("acks_total", "SDS responses that a proxy acknowledged (ACK), by API.", "api"),
		nacks: counter("nacks_total",
			"SDS resources that a proxy rejected (NACK), by resource kind (default, identity, ROOTCA, "+
				"trust_domain, ALL, service, file_cert, file_root, other).", "resource"),
		unknown: counter("unknown_names_total",
			"Requested SDS resources that do not exist for the caller, by resource kind.", "resource"),
		kept: counter("svids_kept_back_total",
			"Times that a new SVID was withheld from a consumer, by reason: order (the proxy has not acknowledged "+
				"its root) or disk (it could not be recorded in the consumer table).", "reason"),
		refused: f.NewCounter(prometheus.CounterOpts{
			Name: "chancery_agent_calls_refused_total",
			Help: "SDS and Workload API calls refused by attestation, for any reason.",
		}),
		refusals: counter("attestation_failures_total",
			"SDS and Workload API calls refused by attestation, by the reason that the caller was given, such as "+
				"uid_not_allowed, not_in_a_pod or not_registered.", "reason"),
	}
	// A series that starts at 1 has no increase to alert on.
	for _, kind := range []Kind{
		KindDefault, KindIdentity, KindRoots, KindDomain, KindAll, KindService, KindFileCert, KindFileRoot, KindOther,
	} {
		m.nacks.WithLabelValues(string(kind))
	}
	m.kept.WithLabelValues("order")
	m.kept.WithLabelValues("disk")
	return m
}

// denied counts a refusal and returns the error for the caller.
func (m *Metrics) denied(reason string) error {
	m.refusals.WithLabelValues(reason).Inc()
	m.refused.Inc()
	return status.Errorf(codes.PermissionDenied, "no identity issued: %s", reason)
}
