package planner

import (
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
)

// This file has the waits for readers that cannot acknowledge, such as programs whose use of files nothing confirms.
// The floor is the minimum wait for readers of published roots. The polling time is the wait for programs that poll
// their files.

// readersTime is the length of such a wait, and what sets it.
type readersTime struct {
	length time.Duration
	source string
}

func (t readersTime) atLeast(other readersTime) readersTime {
	if other.length > t.length {
		return other
	}
	return t
}

// explain adds the source to a sentence about the wait.
func (t readersTime) explain(sentence string) string { return sentence + " (" + t.source + ")" }

// floor returns how long a rotation waits for readers that cannot acknowledge a root.
func (pl *Planner) floor(reason document.Reason) readersTime {
	configured := readersTime{pl.config.Floor, phases.ReadersSetting}
	if reason == document.ReasonCompromised {
		return configured
	}
	return configured.atLeast(readersTime{pl.config.Propagation, "the kubelet's delay"})
}

// floorOf is floor, raised for a migration.
func (pl *Planner) floorOf(q Request) readersTime {
	if q.Migrate != nil {
		return pl.floor(q.Reason).atLeast(readersTime{pl.config.MigrationFloor, "a migration's minimum"})
	}
	return pl.floor(q.Reason)
}

// pollingTime returns how long a program that polls its files may need to read them, or 0 if an admin has set the
// floor. It follows the default lifetime, which a reload can change.
func (pl *Planner) pollingTime() time.Duration {
	if !pl.config.AwaitsPolling {
		return 0
	}
	return (pl.typicalLifetime() / phases.PollingShare).Round(time.Second)
}

// pollingWait returns the polling time if the rotation of a request would wait for it, and otherwise 0.
func (pl *Planner) pollingWait(doc *document.Document, q Request, now time.Time) time.Duration {
	if pl.pollingTime() == 0 || !q.isPlanned() || !pl.hasUnconfirmedFiles(doc, now) {
		return 0
	}
	return pl.pollingTime()
}

// PolledBy returns when polling programs will have read the CRL of a next issuer that arrived outside a rotation, or
// zero if there is no need to wait. It implements authority.Consumers. An issuer that keeps its key keeps its CRL, and
// needs no wait. A cluster does not see the files of the fleet's other CAs, so it assumes that there are some.
func (pl *Planner) PolledBy(doc *document.Document, next *document.Authority) time.Time {
	s := doc.Of(pl.config.Domain)
	active, err := doc.Active(pl.config.Domain, document.KindIssuer)
	if err != nil || active.ID == next.ID || pl.pollingTime() == 0 {
		return time.Time{}
	}
	now := time.Now()
	until := next.Created.Add(phases.PollingBefore(s, pl.pollingTime()+phases.GateMargin, next.Created, active, next))
	if now.After(until) || (s.Parent == nil && !pl.hasUnconfirmedFiles(doc, now)) {
		return time.Time{}
	}
	return until
}

// fileReadersTime returns how long the floor holds reissue, or 0 if it does not.
func (pl *Planner) fileReadersTime(doc *document.Document, q Request, now time.Time) readersTime {
	floor := pl.floorOf(q)
	if floor.length <= 0 || !q.isPlanned() || !q.replacesRoot() || !pl.hasUnconfirmedFiles(doc, now) {
		return readersTime{}
	}
	return floor
}

// hasUnconfirmedFiles reports whether a consumer of any replica writes files whose use nothing confirms.
func (pl *Planner) hasUnconfirmedFiles(doc *document.Document, now time.Time) bool {
	if phases.ReportsFiles(doc, pl.config.StatusRecords.All()) {
		return true
	}
	return pl.config.Consumers != nil && pl.config.Consumers.HasUnconfirmedFiles(now)
}

// planFileReaders adds the waits for programs that read files to the planned phases.
func (pl *Planner) planFileReaders(all []PlannedPhase, doc *document.Document, q Request, now time.Time) {
	polling := readersTime{source: phases.ReadersSetting}
	if !q.Reason.Urgent() {
		polling.length = pl.pollingWait(doc, q, now)
	}
	for i := range all {
		p := &all[i]
		t := polling
		switch {
		case p.Phase == document.PhaseDistribute:
			p.Least = max(p.Least, t.length)
		case p.Phase == document.PhaseReissue && q.replacesRoot():
			t = t.atLeast(pl.fileReadersTime(doc, q, now))
			p.Least += t.length
		default:
			continue
		}
		if t.length > 0 {
			p.WaitsFor = append(slices.Clip(p.WaitsFor), t.explain(phases.FileReadersDone(p.Phase, t.length)))
			p.Most += t.length
		}
	}
}

// RootsOverdue returns for how long programs should have had the newest roots. That is negative while a rotation waits
// for readers, and unlimited unless a planned rotation is distributing its successor.
func (pl *Planner) RootsOverdue() time.Duration {
	doc := pl.config.Authority.Document()
	r := doc.Rotating(pl.config.Domain)
	distributing := r != nil && (r.Phase == document.PhasePrepare || r.Phase == document.PhaseDistribute)
	if !distributing || r.Reason == document.ReasonCompromised {
		return math.MaxInt64
	}
	now := time.Now()
	return now.Sub(r.Since) - max(pl.floor(r.Reason).length, pl.pollingWait(doc, Request{Reason: r.Reason}, now))
}
