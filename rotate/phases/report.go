package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
)

// CAs under one root each run their own rotation, and tell each other how far their own gates have come.

// peerGates wait for the CAs that a report is sent to. The report leaves them out, or each side would wait for the
// other.
var peerGates = []string{GateParent, GateSiblings}

// ReportOf returns the parts of a CA's report that follow from its document and evidence.
func ReportOf(d *document.Document, td trust.Domain, e Evidence, now time.Time) document.Report {
	out := document.Report{Domain: d.CurrentDomain(td).String()}
	s := d.Of(td)
	if s == nil {
		return out
	}
	for a := range s.Authorities.OfKind(document.KindRoot) {
		out.Roots = append(out.Roots, a.ID)
	}
	if issuer, err := d.Active(td, document.KindIssuer); err == nil {
		out.Signing = issuer.RootID()
		if cert, err := issuer.X509(); err == nil {
			out.IssuerExpiry = cert.NotAfter
		}
	}
	if p := s.Parent; p != nil {
		out.Lagging = LaggingReplicas(d, e.StatusRecords, p.Stored)
		if len(out.Lagging) == 0 {
			out.Applied = p.Revision
		}
	}
	if in := newPhaseInput(d, td, e, now); in != nil && in.rotation.Kind == document.KindRoot {
		out.Progress = progressOf(in)
	}
	return out
}

// LaggingReplicas names the live replicas that have not acknowledged a document version.
func LaggingReplicas(d *document.Document, records []statusrecord.Record, version uint64) (names []string) {
	for _, l := range d.Live() {
		if n := recordOf(records, l.Replica); n == nil || n.Acknowledged < version {
			names = append(names, l.Replica)
		}
	}
	return names
}

// progressOf describes the rotation for another CA: its phase, and what its own gates wait for.
func progressOf(in *phaseInput) *document.Progress {
	r := in.rotation
	p := &document.Progress{ToRoot: r.ToRoot, Phase: r.Phase}
	if failure := r.PausedFor(); failure != "" {
		p.Waiting = []string{fmt.Sprintf("its rotation: %sit has paused there, because %s", statusrecord.NeedsAction,
			failure)}
	} else if r.Paused != nil {
		p.Waiting = []string{fmt.Sprintf("its rotation: %sit was paused there by %s", statusrecord.NeedsAction, r.PausedBy)}
	}
	gates := slices.DeleteFunc(gatesOf(in), func(g Gate) bool { return g.Passed || slices.Contains(peerGates, g.Name) })
	for _, g := range gates {
		p.Waiting = append(p.Waiting, g.reported()...)
		p.Responding = p.Responding || g.Name == GateSuccessor
	}
	p.Responding = p.Responding || (len(gates) > 0 && newDeadlineRule(in).responding(gates))
	return p
}

// reported returns the lines of a waiting gate in a report, at least one.
func (g Gate) reported() []string {
	if len(g.Waiting) == 0 {
		return []string{"gate " + g.Name}
	}
	return g.Waiting
}

// ReportForSiblings is ReportOf with only the gates that are about consumers. Siblings need not move in step, and one
// that has no issuer under the new root yet, or is paused, can still trust that root.
func ReportForSiblings(d *document.Document, td trust.Domain, e Evidence, now time.Time) document.Report {
	e.Siblings = nil
	out := ReportOf(d, td, e, now)
	if out.Progress != nil {
		in := newPhaseInput(d, td, e, now)
		out.Progress.Waiting = nil
		for _, g := range gatesOf(in) {
			awaitsIssuer := g.Name == GateSuccessor && in.rotation.Phase == document.PhaseDistribute
			if g.Passed || g.Name == GateParent || g.Name == GateFiles || awaitsIssuer {
				continue
			}
			out.Progress.Waiting = append(out.Progress.Waiting, g.reported()...)
		}
	}
	return out
}
