package phases

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the gate readers, which waits by time for readers that cannot acknowledge (decision D3). In distribute,
// they need the new root and CRL. In reissue, a program that polls its files presents its old SVID until the next poll.

const loadingCRLs = "Istio's sidecars: kubelets may not have delivered the CRL of a new issuer yet"

// PollingShare is the divisor that gives the polling interval from an SVID's lifetime. Agents may renew when only a
// third is left, so a program that survives renewals reads its files at least that often.
const PollingShare = 3

// expiryShare limits a wait for polling programs to a sixth of the time that an issuer has left. An issuer that is
// renewed at half of its lifetime then has a successor before it is reported as expiring.
const expiryShare = 6

// GateMargin is what a gate adds to a fixed wait, for the clocks and the leader's next pass.
const GateMargin = clockSkew + stepTime

// ReadersSetting is the config key that sets the wait for readers, and whose default is the wait for polling programs.
const ReadersSetting = "rotation.readers"

// toLoad completes a sentence about the programs that read files.
var toLoad = map[document.Phase]string{
	document.PhaseDistribute: " to load the new roots and CRLs", document.PhaseReissue: " to load their new SVIDs",
}

// FileReadersDone describes the end of a wait for the programs that read files.
func FileReadersDone(phase document.Phase, length time.Duration) string {
	return wait.FileReaders + " have had " + text.Duration(length) + toLoad[phase]
}

// FileReadersWait describes a wait for the programs that read files, before it has begun.
func FileReadersWait(phase document.Phase, length time.Duration) wait.Wait {
	return wait.Wait{
		Phase: string(phase), Gate: GateReaders, Who: wait.FileReaders, Lasts: length + GateMargin,
		Why: wait.FileReaders + " get " + text.Duration(length) + toLoad[phase] + ", once those are written",
	}
}

// readers returns GateReaders. The wait starts at Rotation.Spread, which is when the last reader was given the new
// roots or SVID; see recordSpread.
func (v *view) readers() (g Gate) {
	length, forFiles := v.readersTime()
	switch {
	case length <= 0: // the gate does not apply
	case !v.r.Spread.IsZero():
		g = v.readersUntil(v.r.Spread.Add(length+clockSkew), forFiles)
	case forFiles:
		g.Name = GateReaders
		g.add(FileReadersWait(v.r.Phase, length))
	default:
		g = v.readersOfUnpublished(length)
	}
	if v.e.LoadingCRLs && v.r.Phase == document.PhaseDistribute {
		g.Name = GateReaders
		g.Passed = false
		g.Until = time.Time{}
		g.add(wait.Wait{Why: loadingCRLs})
	}
	return g
}

// readersTime returns how long the phase waits for readers, and whether programs that read files need that time.
func (v *view) readersTime() (_ time.Duration, forFiles bool) {
	polling := v.polling()
	switch {
	case v.r.Phase == document.PhaseDistribute:
		return max(polling, v.e.Floor), polling > v.e.Floor
	case v.followsFiles() && v.hasUnconfirmedFiles():
		return max(polling, v.e.Floor), true
	}
	return 0, false
}

// readersUntil returns the gate once its wait has started.
func (v *view) readersUntil(end time.Time, forFiles bool) Gate {
	g := Gate{Name: GateReaders, Until: end, Passed: !v.now.Before(end)}
	w := wait.Wait{Why: awaited[GateReaders] + " have until " + text.Time(end), Expected: end, Until: end}
	if forFiles {
		w.Who = wait.FileReaders
		w.Why = wait.FileReaders + " have until " + text.Time(end) + toLoad[v.r.Phase]
	}
	if !g.Passed {
		g.add(w)
	}
	return g
}

// readersOfUnpublished is the gate before the roots have been published everywhere.
func (v *view) readersOfUnpublished(length time.Duration) Gate {
	g := Gate{Name: GateReaders}
	var expected time.Time
	if spread := v.promptly(); !spread.IsZero() {
		expected = spread.Add(length + clockSkew)
	}
	need := awaited[GateReaders] + " need " + text.Duration(length) +
		" from when every replica has the roots and they are published"
	for _, why := range append(slices.Clone(v.e.Unpublished), need) {
		g.add(wait.Wait{Why: why, Expected: expected})
	}
	return g
}

// mayPoll reports whether the rotation waits for programs that poll their files, if there are any.
func (v *view) mayPoll() bool { return v.e.Polling > 0 && v.goal.Planned && !v.r.Reason.Urgent() }

// polling returns how long the phase waits for programs that poll their files. A parent CA does not see those of its
// clusters, so its unattended issuer rotations assume that there are some.
func (v *view) polling() time.Duration {
	elsewhere := v.r.Kind == document.KindIssuer && v.r.Reason == document.ReasonPolicy && len(v.s.Downstream) > 0
	switch {
	case !v.mayPoll() || !(elsewhere || v.hasUnconfirmedFiles()):
		return 0
	case v.r.Phase != document.PhaseDistribute:
		return v.e.Polling
	}
	return PollingBefore(v.s, v.e.Polling, cmp.Or(v.r.Spread, v.now), v.s.Succession().Predecessor(), v.s.Succession().Successor())
}

// PollingBefore shortens a wait for polling programs, so that it ends well before the issuers or their roots expire. An
// issuer may be nil.
func PollingBefore(
	s *document.DomainState, polling time.Duration, start time.Time, issuers ...*document.Authority,
) time.Duration {
	for _, issuer := range issuers {
		if expiry := chainExpiry(s, issuer); !expiry.IsZero() {
			polling = min(polling, max(expiry.Sub(start), 0)/expiryShare)
		}
	}
	return polling
}

// chainExpiry returns when the first certificate from an issuer to its root expires, or zero if that is unknown.
func chainExpiry(s *document.DomainState, issuer *document.Authority) (expiry time.Time) {
	if issuer == nil {
		return expiry
	}
	for _, a := range []*document.Authority{issuer, s.Authorities.Get(document.KindRoot, issuer.RootID())} {
		if a == nil {
			continue
		}
		path, err := a.Path()
		if err != nil {
			continue
		}
		for _, cert := range path {
			if expiry.IsZero() || cert.NotAfter.Before(expiry) {
				expiry = cert.NotAfter
			}
		}
	}
	return expiry
}

// sparesPollers reports whether the gates still hold for polling programs, although the predecessor expires soon. They
// do for half of the time that it had left when the successor arrived.
func (v *view) sparesPollers() bool {
	start := graceStart(v.s, v.now)
	return v.polling() > 0 && v.now.Sub(start) < chainExpiry(v.s, v.s.Succession().Predecessor()).Sub(start)/2
}

// followsFiles reports whether the phase's wait starts only when the last files whose use nothing confirms are written.
func (v *view) followsFiles() bool {
	if v.r.Phase == document.PhaseDistribute {
		return v.mayPoll()
	}
	removesRoot := v.r.Phase == document.PhaseReissue && v.r.Kind == document.KindRoot
	return removesRoot && v.goal.Planned && (v.e.Floor > 0 || v.mayPoll())
}

// hasUnconfirmedFiles reports whether any consumer writes files whose use nothing confirms. It also counts the records
// of live replicas that do not cover the phase yet.
func (v *view) hasUnconfirmedFiles() bool {
	return v.hasFiles(wait.FilesPresent) || ReportsFiles(v.d, v.e.StatusRecords)
}

// ReportsFiles reports whether the record of a live replica has files whose use nothing confirms.
func ReportsFiles(d *document.Document, records []statusrecord.Record) bool {
	return reportsFiles(d, records, wait.FilesPresent)
}

// reportsFiles reports whether the record of a live replica has a word in Evidence.Files.
func reportsFiles(d *document.Document, records []statusrecord.Record, word string) bool {
	v := &view{e: Evidence{StatusRecords: records}}
	return slices.ContainsFunc(d.Live(), func(l document.LogState) bool {
		n := v.record(l.Replica)
		return n != nil && n.Evidence.HasFiles(word)
	})
}

// hasFiles reports whether a record that covers the phase has a word, such as wait.FilesPending, in Evidence.Files.
func (v *view) hasFiles(word string) bool {
	return slices.ContainsFunc(v.phaseRecords(), func(n *statusrecord.Record) bool { return n.Evidence.HasFiles(word) })
}

// recordSpread sets Rotation.Spread once the readers can get what the phase requires, and reports whether it changed s.
// The document keeps that time, so renewals, new consumers and restarts do not move it. Only files that turn out to lag
// clear it.
func (v *view) recordSpread(s *document.DomainState, gates []Gate) bool {
	passed := func(name string) bool {
		return slices.ContainsFunc(gates, func(g Gate) bool { return g.Name == name && g.Passed })
	}
	distributes := v.r.Phase == document.PhaseDistribute
	followsFiles := v.followsFiles()
	if !followsFiles && (!distributes || v.e.Floor <= 0) {
		return false
	}
	// While the gate chain holds, a CRL may still have to be added.
	awaitsChain := slices.ContainsFunc(gates, func(g Gate) bool { return g.Name == GateChain && !g.Passed })
	published := !distributes || (passed(GateReplicas) && len(v.e.Unpublished) == 0 && !awaitsChain)
	// The gate consumers also ends the wait for a record that cannot change, as that of a dead replica.
	written := !followsFiles || passed(GateConsumers) || (!v.hasSilentReplica() && !v.hasFiles(wait.FilesPending))
	switch started := !v.r.Spread.IsZero(); {
	case !started && published && written:
		s.Rotation.Spread = v.now.UTC()
	case started && !written && v.hasFiles(wait.FilesOld):
		s.Rotation.Spread = time.Time{}
	default:
		return false
	}
	return true
}
