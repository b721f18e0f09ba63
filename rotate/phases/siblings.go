package phases

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// GateSiblings extends both invariants to the other CAs under the same roots. In distribute, their consumers must have
// the successor's root and CRL. In reissue, they must have no certificates under the old root.
const GateSiblings = "siblings"

func (v *view) siblings() Gate {
	if v.e.Siblings == nil {
		return Gate{}
	}
	g, responding := v.e.Siblings(v.s, v.now)
	g.responding = responding
	return g
}

// ReportForSiblings is ReportOf with only the gates that are about consumers. Siblings need not move in step, and one
// that has no issuer under the new root yet, or is paused, can still trust that root.
func ReportForSiblings(d *document.Document, td trust.Domain, e Evidence, now time.Time) document.Report {
	e.Siblings = nil
	out := ReportOf(d, td, e, now)
	if out.Progress != nil {
		v := newView(d, td, e, now)
		out.Progress.Waiting = nil
		for _, g := range v.gates() {
			awaitsIssuer := g.Name == GateSuccessor && v.r.Phase == document.PhaseDistribute
			if g.Passed || g.Name == GateParent || g.Name == GateFiles || awaitsIssuer {
				continue
			}
			out.Progress.Waiting = append(out.Progress.Waiting, g.Waiting...)
			if len(g.Waiting) == 0 {
				out.Progress.Waiting = append(out.Progress.Waiting, "gate "+g.Name)
			}
		}
	}
	return out
}
