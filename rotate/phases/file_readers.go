package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the gate readers of reissue. A program that polls its files presents its old SVID until the next poll,
// so the old root stays for Evidence.Floor after the last such files were written.

// fileReaders appears only if there are files whose use nothing confirms.
func (v *view) fileReaders() Gate {
	if !v.protectsFiles() || !v.hasFiles(wait.FilesPresent) {
		return Gate{}
	}
	g := Gate{Name: GateReaders}
	if v.r.Spread.IsZero() {
		why := wait.FileReaders + " get " + text.Duration(v.e.Floor) +
			" to load their new SVIDs, once those are written"
		g.add(wait.Wait{Who: wait.FileReaders, Why: why, Lasts: v.e.Floor + clockSkew + stepTime})
		return g
	}
	g.Until = v.r.Spread.Add(v.e.Floor + clockSkew)
	g.Passed = !v.now.Before(g.Until)
	if !g.Passed {
		why := wait.FileReaders + " have until " + text.Time(g.Until) + " to load their new SVIDs"
		g.add(wait.Wait{Who: wait.FileReaders, Why: why, Expected: g.Until, Until: g.Until})
	}
	return g
}

func (v *view) protectsFiles() bool {
	removesRoot := v.r.Phase == document.PhaseReissue && v.r.Kind == document.KindRoot
	return removesRoot && v.goal.Planned && v.e.Floor > 0
}

func (v *view) hasFiles(word string) bool {
	return slices.ContainsFunc(v.phaseRecords(), func(n *statusrecord.Record) bool { return n.Evidence.HasFiles(word) })
}

// recordReplacement sets Rotation.Spread once no such files have an old SVID, and reports whether it changed s. The
// document keeps that time, so renewals, new consumers and restarts do not move it. Only files that turn out to have
// an old SVID clear it.
func (v *view) recordReplacement(s *document.DomainState, gates []Gate) bool {
	if !v.protectsFiles() {
		return false
	}
	// This also ends the wait for a record that cannot change, as that of a dead replica.
	noneLags := slices.ContainsFunc(gates, func(g Gate) bool { return g.Name == GateConsumers && g.Passed })
	silent := func(l document.LogState) bool { return !v.coversPhase(v.record(l.Replica)) }
	replaced := noneLags || (!slices.ContainsFunc(v.d.Live(), silent) && !v.hasFiles(wait.FilesPending))
	switch started := !v.r.Spread.IsZero(); {
	case !started && replaced:
		s.Rotation.Spread = v.now.UTC()
	case started && !replaced && v.hasFiles(wait.FilesOld):
		s.Rotation.Spread = time.Time{}
	default:
		return false
	}
	return true
}
