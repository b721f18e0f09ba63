package agent

import (
	"context"
	"crypto/x509"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/limits"
)

// Health is what a running agent knows about itself, for a Doctor.
type Health struct {
	NotReady  error
	Connected bool // it has a Sync stream
	SVIDs     []*x509.Certificate
	Limits    []limits.Usage
	Failures  map[string]float64 // counts by ReportedProgram.failure

	// Misannotated is set if a sidecar agent is refused its SVID because of its pod's annotation.
	Misannotated bool
}

// Doctor runs the checks of `chancery doctor` inside an agent. It is never called concurrently.
type Doctor func(context.Context, Health) []health.Finding

// SetDoctor makes an agent export its findings as metrics. The checks are in a package that imports this one.
func (s *Settings) SetDoctor(d Doctor) { s.doctor = d }

// exportFindings registers the gauge of the findings, and returns the function that runs it.
func (s *Settings) exportFindings(
	reg prometheus.Registerer, a *assembly, ready func() error, logger *slog.Logger,
) func(context.Context) error {
	if s.doctor == nil {
		return func(context.Context) error { return nil }
	}
	gauge := health.NewGauge(func(ctx context.Context) ([]health.Finding, error) {
		h := Health{NotReady: ready(), Connected: a.clientMetrics.Connected(), Limits: limits.ReadCapacity(reg)}
		h.Failures = a.programs.counts()
		for _, k := range a.mode.managers() {
			if k.misannotated() {
				h.Misannotated = s.Node == nil
			} else if id, _ := k.Current(); id != nil {
				h.SVIDs = append(h.SVIDs, id.Leaf())
			}
		}
		return s.doctor(ctx, h), nil
	}, logger)
	reg.MustRegister(gauge)
	return gauge.Run
}

// misannotated reports whether the last request was refused because of the pod's own annotation. That is a mistake of
// the pod's team, and no failure of the agent.
func (k *IdentityManager) misannotated() bool {
	return k.requester.registration == "" && k.refusalReason() == "CHOICE_INVALID"
}
