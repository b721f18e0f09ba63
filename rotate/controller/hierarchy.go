package controller

import (
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// This file has what changes for rotations in a parent CA, and in a downstream server that follows it.

// errFollows refuses a command that only the parent may decide.
var errFollows = errors.New("this server follows its parent (parent.chancery.bundleKey), which replaces the root in " +
	"every cluster; run the command there. That includes the theft of this cluster's issuer key")

// ReportForParent returns this CA's evidence for the rotations of its parent.
func (m *Manager) ReportForParent() document.Report {
	doc := m.config.Authority.Document()
	e := m.evidence()
	now := time.Now()
	if r := doc.Rotating(m.config.Domain); r != nil {
		e = m.currentEvidence(r, now)
	}
	report := phases.ReportOf(doc, m.config.Domain, e, now)
	report.NeedsCross = m.awaitsDependents(doc, now)
	return report
}

// downstreamWaits tells an admin which clusters a root rotation includes.
func downstreamWaits(s *document.DomainState, now time.Time) (f foreseen) {
	following := 0
	for i := range s.Downstream {
		x := &s.Downstream[i]
		if !x.Counts(now) {
			continue
		}
		following++
		if now.Sub(x.Contact) > document.SilentAfter && len(f) < maxNamed {
			w := f.add(document.PhaseDistribute, phases.GateIssuers, "cluster %s is silent; gate issuers waits for it until %s",
				s.DownstreamName(x), text.Time(x.Until))
			w.Who = "cluster " + s.DownstreamName(x)
			w.Until = x.Until
			w.Remedy = "start its servers, or let them reach this CA"
			w.Risk("chancery downstream forget "+s.DownstreamName(x), "its workloads may lose their connections")
		}
	}
	if following > 0 {
		f.add(document.PhaseRetire, phases.GateIssuers, "this includes %s; gate issuers waits for the gates of each",
			text.Count(following, "downstream cluster"))
	}
	return f
}

// checkLocalChange refuses the commands that would take a followed rotation out of step. Pause and override affect only
// this cluster's gates, and retire is for a parent that cannot be reached.
func (m *Manager) checkLocalChange(r *document.Rotation, what string) error {
	switch what {
	case "abort", "rollback", "deadline", "issue":
		if m.config.Follows && r.Kind == document.KindRoot {
			return errFollows
		}
	}
	return nil
}
