package distribute

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
)

// ProgramProblems checks that agents deliver, and that programs use their SVIDs and roots. A renewal that fails is
// already a finding of its agent. rootsOverdue is for how long programs should have had the newest roots.
func (m *Monitor) ProgramProblems(rootsOverdue time.Duration) []health.Finding {
	var failing, loading, gaps, disks, sockets, undelivered, unserved []string
	expired := false
	for _, f := range m.ledger.Programs.Failures() {
		switch f.Kind {
		case syncwire.FailedRenewal: // its agent has a finding
		case syncwire.FailedCRL:
			gaps = append(gaps, f.String())
		case syncwire.FailedDisk:
			disks = append(disks, f.String())
		case syncwire.Undelivered:
			undelivered = append(undelivered, f.String())
		case syncwire.Unserved:
			if f.Process == syncwire.TheAgent {
				sockets = append(sockets, f.String())
			} else {
				unserved = append(unserved, f.String())
			}
		default:
			if f.RefusesNewChain() {
				loading = append(loading, f.String())
			} else {
				failing = append(failing, f.String())
			}
			expired = expired || f.Kind == syncwire.Expired
		}
	}
	ofGaps := health.Warn("program.failing", "some programs", "may reject their peers", gaps...)
	for i, f := range ofGaps {
		ofGaps[i] = f.WithRemedy("Add that CA's CRL to the server's `siblings` " +
			"(docs/operate/revocation.md#an-external-root), or give these programs no CRL file.")
	}
	return slices.Concat(ofGaps,
		health.List("program.failing", health.CriticalIf(expired), "some programs", "fail to use their SVIDs or roots",
			failing...),
		health.Lasted(rootsOverdue, health.Warn("program.failing", "some programs", "do not accept the new chain",
			loading...)...),
		health.List("agent.undelivered", health.CriticalIf(len(unserved) > 0), syncwire.UndeliveredSubject,
			"do not get their SVIDs", slices.Concat(unserved, undelivered)...),
		health.List("agent.undelivered", health.Critical, "some agents", "have lost their sockets", sockets...),
		health.Warn("agent.disk", "some agents", "cannot use their disks", disks...),
		health.List("", health.Unknown, "", "whether some programs have the newest roots",
			m.ledger.Programs.Untested()...))
}
