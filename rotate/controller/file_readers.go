package controller

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// fileReadersTime returns how long the gate readers will hold reissue, or 0 if it will not appear.
func (m *Manager) fileReadersTime(doc *document.Document, q Request, now time.Time) time.Duration {
	floor := m.floor(q.Reason)
	if q.Migrate != nil {
		floor = max(floor, m.config.MigrationFloor)
	}
	planned := q.Reason != document.ReasonCompromised && q.Deadline == 0
	if floor <= 0 || !planned || !q.replacesRoot() || !m.hasUnconfirmedFiles(doc, now) {
		return 0
	}
	return floor
}

func (m *Manager) hasUnconfirmedFiles(doc *document.Document, now time.Time) bool {
	reportsFiles := func(n statusrecord.Record) bool {
		live := slices.ContainsFunc(doc.Live(), func(l document.LogState) bool { return l.Replica == n.Replica })
		return live && n.Evidence.HasFiles(wait.FilesPresent)
	}
	if slices.ContainsFunc(m.config.StatusRecords(), reportsFiles) {
		return true
	}
	return m.config.UnconfirmedFiles != nil && m.config.UnconfirmedFiles(now)
}

// planFileReaders adds that time to the planned phases.
func planFileReaders(all []PlannedPhase, floor time.Duration) {
	for i := range all {
		if p := &all[i]; p.Phase == document.PhaseReissue && floor > 0 {
			p.WaitsFor = append(slices.Clip(p.WaitsFor),
				wait.FileReaders+" have had "+text.Duration(floor)+" to load their new SVIDs")
			p.Least += floor
			p.Most += floor
		}
	}
}
