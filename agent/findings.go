package agent

import (
	"context"
	"crypto/x509"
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
	Outdated  map[string]float64 // counts by OutdatedAgent and OutdatedProxy

	// Misannotated is set if a sidecar agent is refused its SVID because of its pod's annotation.
	Misannotated bool
}

// Doctor runs the checks of `chancery doctor` inside an agent. It is never called concurrently.
type Doctor func(context.Context, Health) []health.Finding

// examine collects the agent's Health, and passes it to the Doctor.
func (d *daemon) examine(ctx context.Context) ([]health.Finding, error) {
	h := Health{
		NotReady: d.ready(), Connected: d.clientMetrics.Connected(), Limits: limits.ReadCapacity(d.registry),
		Failures: d.programs.counts(), Outdated: d.outdated(),
	}
	for _, k := range d.mode.managers() {
		if k.misannotated() {
			// One pod's mistake is not a finding about the agent of a whole node.
			h.Misannotated = d.settings.Node == nil
		} else if id, _ := k.Current(); id != nil {
			h.SVIDs = append(h.SVIDs, id.Leaf())
		}
	}
	return d.settings.doctor(ctx, h), nil
}
