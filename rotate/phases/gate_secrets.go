package phases

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/clock"
)

// Secrets is the evidence about the certificates that cert-manager keeps in Secrets; see package rotate/secrets. It
// comes from the API server and not from the status records, so it needs no replica that has signed them.
type Secrets interface {
	// Count returns how many Secrets there are. It is at least 1 while that is not known.
	Count() int
	// Report compares the Secrets with the current phase of the state's root rotation.
	Report(s *document.DomainState, now time.Time) SecretsReport
}

// SecretsReport says which Secrets and caBundles a phase waits for.
type SecretsReport struct {
	Total, Lagging int
	Waits          []wait.Wait // a sample of what lags, beginning with what needs action; empty if nothing does
	// Outdated is set if some Secret or caBundle has yet to change, and is not merely unknown for a moment. The wait
	// for their readers must then start again.
	Outdated bool
	// Responding is set while cert-manager makes progress, and so may finish within seconds.
	Responding bool
}

// countSecrets returns Secrets.Count, or 0 if the CA signs none.
func countSecrets(in *phaseInput) int {
	if in.evidence.Secrets == nil {
		return 0
	}
	return in.evidence.Secrets.Count()
}

// AwaitsSecrets reports whether the gate secrets holds the state's rotation. secrets may be nil. A caller that reads the
// Secrets afterwards sees each one that has passed the gate as up to date.
func AwaitsSecrets(secrets Secrets, s *document.DomainState, now time.Time) bool {
	return secrets != nil && !isOverridden(s.Rotation, GateSecrets) && len(secrets.Report(s, now).Waits) > 0
}

// secretsGate returns GateSecrets. An issuer rotation changes no root, so it leaves Secrets alone.
func secretsGate(in *phaseInput) Gate {
	if in.evidence.Secrets == nil || in.rotation.Kind != document.KindRoot {
		return Gate{}
	}
	report := in.evidence.Secrets.Report(in.state, in.now)
	if report.Total == 0 && len(report.Waits) == 0 {
		return Gate{}
	}
	g := Gate{
		Name: GateSecrets, Passed: len(report.Waits) == 0, Have: uint64(report.Total - report.Lagging),
		Want: uint64(report.Total), omitted: max(0, report.Lagging-len(report.Waits)), outdated: report.Outdated,
		responding: report.Responding,
	}
	if until := AbsentUntil(in.state, in.now); !until.IsZero() && !g.Passed { // a stalled Secret is left behind then
		g.Until = clock.Later(until, in.now).Add(AbsentMargin)
	}
	for _, w := range report.Waits {
		g.add(w)
	}
	return g
}
