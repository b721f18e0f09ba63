package controller

import (
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// This file has the waits for programs that read files whose use nothing confirms.

// pollingTime returns phases.Evidence.Polling. It follows the default lifetime, which a reload can change.
func (m *Manager) pollingTime() time.Duration {
	if !m.config.AwaitsPolling {
		return 0
	}
	return (m.typicalLifetime() / phases.PollingShare).Round(time.Second)
}

// pollingWait returns wait.Prospect.Polling.
func (m *Manager) pollingWait(doc *document.Document, q Request, now time.Time) time.Duration {
	if m.pollingTime() == 0 || !q.isPlanned() || !m.hasUnconfirmedFiles(doc, now) {
		return 0
	}
	return m.pollingTime()
}

// PolledBy implements authority.Consumers. An issuer that keeps its key keeps its CRL. A cluster does not see the files
// of the fleet's other CAs, so it assumes that there are some.
func (m *Manager) PolledBy(doc *document.Document, next *document.Authority) time.Time {
	s := doc.Of(m.config.Domain)
	active, err := doc.Active(m.config.Domain, document.KindIssuer)
	if err != nil || active.ID == next.ID || m.pollingTime() == 0 {
		return time.Time{}
	}
	now := time.Now()
	until := next.Created.Add(phases.PollingBefore(s, m.pollingTime()+phases.GateMargin, next.Created, active, next))
	if now.After(until) || (s.Parent == nil && !m.hasUnconfirmedFiles(doc, now)) {
		return time.Time{}
	}
	return until
}

func (q Request) isPlanned() bool { return q.Reason != document.ReasonCompromised && q.Deadline == 0 }

// fileReadersTime returns how long the floor holds reissue, or 0 if it does not.
func (m *Manager) fileReadersTime(doc *document.Document, q Request, now time.Time) time.Duration {
	floor := m.floorOf(q)
	if floor <= 0 || !q.isPlanned() || !q.replacesRoot() || !m.hasUnconfirmedFiles(doc, now) {
		return 0
	}
	return floor
}

func (m *Manager) hasUnconfirmedFiles(doc *document.Document, now time.Time) bool {
	if phases.ReportsFiles(doc, m.config.StatusRecords()) {
		return true
	}
	return m.config.UnconfirmedFiles != nil && m.config.UnconfirmedFiles(now)
}

// planFileReaders adds these waits to the planned phases.
func (m *Manager) planFileReaders(all []PlannedPhase, doc *document.Document, q Request, now time.Time) {
	var polling time.Duration
	if !q.Reason.Urgent() {
		polling = m.pollingWait(doc, q, now)
	}
	for i := range all {
		p := &all[i]
		switch {
		case p.Phase == document.PhaseDistribute && polling > 0:
			p.WaitsFor = append(slices.Clip(p.WaitsFor),
				wait.FileReaders+" have had "+text.Duration(polling)+" to load the new roots and CRLs")
			p.Least = max(p.Least, polling)
			p.Most += polling
		case p.Phase == document.PhaseReissue && q.replacesRoot():
			if length := max(polling, m.fileReadersTime(doc, q, now)); length > 0 {
				p.WaitsFor = append(slices.Clip(p.WaitsFor),
					wait.FileReaders+" have had "+text.Duration(length)+" to load their new SVIDs")
				p.Least += length
				p.Most += length
			}
		}
	}
}

// RootsOverdue returns for how long programs should have had the newest roots. That is negative while a rotation waits
// for readers, and unlimited unless a planned rotation is distributing its successor.
func (m *Manager) RootsOverdue() time.Duration {
	doc := m.config.Authority.Document()
	r := doc.Rotating(m.config.Domain)
	distributing := r != nil && (r.Phase == document.PhasePrepare || r.Phase == document.PhaseDistribute)
	if !distributing || r.Reason == document.ReasonCompromised {
		return math.MaxInt64
	}
	now := time.Now()
	return now.Sub(r.Since) - max(m.floor(r.Reason), m.pollingWait(doc, Request{Reason: r.Reason}, now))
}
