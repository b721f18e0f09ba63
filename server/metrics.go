package server

import (
	"crypto/x509"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/trust"
)

var (
	readyDesc = prometheus.NewDesc("chancery_server_ready", "1 if the server can issue certificates, else 0.", nil, nil)
	timeDesc  = prometheus.NewDesc("chancery_server_time_seconds",
		"Unix time by the server's clock. Subtract the sample's timestamp to get its offset from Prometheus.", nil, nil)
	remainingDesc = prometheus.NewDesc("chancery_ca_chain_remaining_seconds",
		"Seconds until a certificate of the chain that signs now expires, by kind (root, intermediate, issuer, or "+
			"server for the server's own) and key identifier.", []string{"kind", "id"}, nil)
	ratioDesc = prometheus.NewDesc("chancery_ca_chain_remaining_ratio",
		"Share of the lifetime that is left of a certificate of the chain that signs now.", []string{"kind", "id"}, nil)
	estimateDesc = prometheus.NewDesc("chancery_ca_rotation_phase_estimate_seconds",
		"Estimated longest duration of the rotation's current phase; absent if there is no estimate.", nil, nil)
	watchesDesc = prometheus.NewDesc("chancery_kube_watches_failing",
		"Watches of a resource that fail or have not synced yet.", []string{"api_server", "resource"}, nil)
	offsetDesc = prometheus.NewDesc("chancery_kube_clock_offset_seconds",
		"How far the server's clock is ahead of an API server's, to within 1.5 s.", []string{"api_server"}, nil)
)

// healthCollector exports the facts that alerts need and that belong to no single component. It does not block.
type healthCollector struct {
	domain    trust.Domain
	authority *authority.Manager
	own       func() *trust.Identity
	ready     func() error
	rotations *adminapi.Rotations
	logger    *slog.Logger
}

type sendGauge func(d *prometheus.Desc, value float64, labels ...string)

// Describe implements prometheus.Collector.
func (c healthCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		readyDesc, timeDesc, remainingDesc, ratioDesc, estimateDesc, watchesDesc, offsetDesc,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c healthCollector) Collect(ch chan<- prometheus.Metric) {
	send := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	send(timeDesc, process.UnixSeconds())
	send(readyDesc, process.Truth(c.ready() == nil))
	if estimate := c.rotations.Current().GetPhaseEstimate(); estimate != nil {
		send(estimateDesc, estimate.AsDuration().Seconds())
	}
	for w, n := range kube.FailingWatches() {
		send(watchesDesc, float64(n), w.Server, w.Resource)
	}
	for server, ahead := range kube.ClockOffsets() {
		send(offsetDesc, ahead.Seconds(), server)
	}
	c.collectCertificates(send)
}

// collectCertificates leaves out retired issuers and unused roots, which may expire without harm.
func (c healthCollector) collectCertificates(send sendGauge) {
	if own := c.own(); own != nil { // without an ID, which would start a series at each renewal
		send(remainingDesc, time.Until(own.NotAfter()).Seconds(), health.KindServer, "")
		send(ratioDesc, health.RemainingRatio(own.Leaf()), health.KindServer, "")
	}
	var chain, roots []*x509.Certificate
	if i := c.authority.Signing.InUse(); i != nil {
		path := i.Path()
		chain = path[:max(1, len(path)-1)] // the root may sign directly
		roots = i.Bundle().All()
	}
	inventory, err := health.Take(c.authority.Document(), c.domain, chain, roots, false, time.Now())
	if err != nil {
		c.logger.Warn("cannot export the lifetimes of the CA's certificates", "reason", err.Error())
		return
	}
	// A renewed certificate can have the key, and so the ID, of an older one. Verifiers use whichever is valid.
	slices.SortFunc(inventory.Certs, func(a, b health.Certificate) int { return b.NotAfter.Compare(a.NotAfter) })
	sent := map[string]bool{}
	for _, x := range inventory.Certs {
		if x.InUse && !sent[x.Name()] {
			sent[x.Name()] = true
			send(remainingDesc, float64(x.SecondsLeft), x.Kind, x.ID)
			send(ratioDesc, x.ShareLeft, x.Kind, x.ID)
		}
	}
}

// expiries returns the expiry of each certificate that the server depends on.
func (c healthCollector) expiries() map[string]time.Time {
	out := c.authority.Signing.Expiries()
	if own := c.own(); own != nil {
		out["server"] = own.NotAfter()
	}
	return out
}
