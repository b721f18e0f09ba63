package phases

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

const loadingCRLs = "Istio's sidecars: kubelets may not have delivered the CRL of a new issuer yet"

// readersGate decides GateReaders, which waits by time for readers that cannot acknowledge (decision D3). In
// distribute, they need the new root and CRL. In reissue, a program that polls its files presents its old SVID until
// the next poll.
type readersGate struct {
	doc           *document.Document
	state         *document.DomainState
	rotation      *document.Rotation
	goal          document.Goal
	now           time.Time
	statusRecords []statusrecord.Record
	floor         time.Duration
	pollingTime   time.Duration // Evidence.Polling
	staleCopies   []string      // Evidence.Unpublished
	loadingCRLs   bool
	inSecrets     bool // the rotation changes Secrets, which programs read as files

	reports *phaseReports
}

func newReadersGate(in *phaseInput) *readersGate {
	return &readersGate{
		doc: in.doc, state: in.state, rotation: in.rotation, goal: in.goal, now: in.now,
		statusRecords: in.evidence.StatusRecords, floor: in.evidence.Floor, pollingTime: in.evidence.Polling,
		staleCopies: in.evidence.Unpublished, loadingCRLs: in.evidence.LoadingCRLs, reports: newPhaseReports(in),
		inSecrets: in.rotation.Kind == document.KindRoot && countSecrets(in) > 0,
	}
}

// evaluate returns GateReaders. The wait starts at Rotation.Spread, which is when the last reader was given the new
// roots or SVID; see recordSpread.
func (rg *readersGate) evaluate() (g Gate) {
	length, forFiles := rg.length()
	switch {
	case length <= 0: // the gate does not apply
	case !rg.rotation.Spread.IsZero():
		g = rg.until(rg.rotation.Spread.Add(length+clockSkew), forFiles)
	case forFiles:
		g.Name = GateReaders
		g.add(FileReadersWait(rg.rotation.Phase, length))
	default:
		g = rg.unpublished(length)
	}
	if rg.loadingCRLs && rg.rotation.Phase == document.PhaseDistribute {
		g.Name = GateReaders
		g.Passed = false
		g.Until = time.Time{}
		g.add(wait.Wait{Why: loadingCRLs})
	}
	return g
}

// length returns how long the phase waits for readers, and whether programs that read files need that time.
func (rg *readersGate) length() (_ time.Duration, forFiles bool) {
	polling := rg.polling()
	switch {
	case rg.rotation.Phase == document.PhaseDistribute:
		return max(polling, rg.floor), polling > rg.floor
	case rg.followsFiles() && rg.hasUnconfirmedFiles():
		return max(polling, rg.floor), true
	}
	return 0, false
}

// until returns the gate once its wait has started.
func (rg *readersGate) until(end time.Time, forFiles bool) Gate {
	g := Gate{Name: GateReaders, Until: end, Passed: !rg.now.Before(end)}
	w := wait.Wait{Why: awaited[GateReaders] + " have until " + text.Time(end), Expected: end, Until: end}
	if forFiles {
		w.Who = wait.FileReaders
		w.Why = wait.FileReaders + " have until " + text.Time(end) + toLoad[rg.rotation.Phase]
	}
	if !g.Passed {
		g.add(w)
	}
	return g
}

// unpublished is the gate before the roots have been published everywhere.
func (rg *readersGate) unpublished(length time.Duration) Gate {
	g := Gate{Name: GateReaders}
	var expected time.Time
	if spread := promptly(rg.rotation, rg.now); !spread.IsZero() {
		expected = spread.Add(length + clockSkew)
	}
	need := awaited[GateReaders] + " need " + text.Duration(length) +
		" from when every replica has the roots and they are published"
	for _, why := range append(slices.Clone(rg.staleCopies), need) {
		g.add(wait.Wait{Why: why, Expected: expected})
	}
	return g
}

// mayPoll reports whether the rotation waits for programs that poll their files, if there are any.
func (rg *readersGate) mayPoll() bool {
	return rg.pollingTime > 0 && rg.goal.Planned && !rg.rotation.Reason.Urgent()
}

// polling returns how long the phase waits for programs that poll their files. A parent CA does not see those of its
// clusters, so its unattended issuer rotations assume that there are some.
func (rg *readersGate) polling() time.Duration {
	r := rg.rotation
	elsewhere := r.Kind == document.KindIssuer && r.Reason == document.ReasonPolicy && len(rg.state.Downstream) > 0
	switch {
	case !rg.mayPoll() || !(elsewhere || rg.hasUnconfirmedFiles()):
		return 0
	case r.Phase != document.PhaseDistribute:
		return rg.pollingTime
	}
	issuers := rg.state.Succession()
	return PollingBefore(rg.state, rg.pollingTime, cmp.Or(r.Spread, rg.now), issuers.Predecessor(), issuers.Successor())
}

// sparesPollers reports whether the gates still hold for polling programs, although the predecessor expires soon. They
// do for half of the time that it had left when the successor arrived.
func (rg *readersGate) sparesPollers() bool {
	start := graceStart(rg.state, rg.now)
	return rg.polling() > 0 && rg.now.Sub(start) < chainExpiry(rg.state, rg.state.Succession().Predecessor()).Sub(start)/2
}

// followsFiles reports whether the phase's wait starts only when the last files whose use nothing confirms are written.
func (rg *readersGate) followsFiles() bool {
	if rg.rotation.Phase == document.PhaseDistribute {
		return rg.mayPoll()
	}
	removesRoot := rg.rotation.Phase == document.PhaseReissue && rg.rotation.Kind == document.KindRoot
	return removesRoot && rg.goal.Planned && (rg.floor > 0 || rg.mayPoll())
}

// hasUnconfirmedFiles reports whether any consumer writes files whose use nothing confirms. It also counts the records
// of live replicas that do not cover the phase yet.
func (rg *readersGate) hasUnconfirmedFiles() bool {
	return rg.inSecrets || rg.reports.hasFiles(wait.FilesPresent) || ReportsFiles(rg.doc, rg.statusRecords)
}

// recordSpread sets Rotation.Spread once the readers can get what the phase requires, and reports whether it changed s.
// The document keeps that time, so renewals, new consumers and restarts do not move it. Only files and Secrets that
// turn out to lag clear it.
func (rg *readersGate) recordSpread(s *document.DomainState, gates []Gate) bool {
	distributes := rg.rotation.Phase == document.PhaseDistribute
	followsFiles := rg.followsFiles()
	if !followsFiles && (!distributes || rg.floor <= 0) {
		return false
	}
	// While the gate chain holds, a CRL may still have to be added.
	awaitsChain := slices.ContainsFunc(gates, func(g Gate) bool { return g.Name == GateChain && !g.Passed })
	published := !distributes || (hasPassed(gates, GateReplicas) && len(rg.staleCopies) == 0 && !awaitsChain)
	written := !followsFiles || filesAreWritten(rg.reports, gates)
	secrets := collect.Find(gates, func(g Gate) bool { return g.Name == GateSecrets && !g.Passed })
	switch started := !rg.rotation.Spread.IsZero(); {
	case !started && published && written && secrets.Name == "":
		s.Rotation.Spread = rg.now.UTC()
	case started && (secrets.outdated || (!written && rg.reports.hasFiles(wait.FilesOld))):
		s.Rotation.Spread = time.Time{}
	default:
		return false
	}
	return true
}

// filesAreWritten reports whether the files whose use nothing confirms have what the phase requires. The gate consumers
// also ends the wait for a record that cannot change, as that of a dead replica.
func filesAreWritten(reports *phaseReports, gates []Gate) bool {
	return hasPassed(gates, GateConsumers) || (!reports.hasSilentReplica() && !reports.hasFiles(wait.FilesPending))
}
