package phases

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
)

// phaseOrder lists the phases in their order.
var phaseOrder = []document.Phase{
	document.PhasePrepare, document.PhaseDistribute, document.PhaseIssue, document.PhaseActivate,
	document.PhaseReissue, document.PhaseRetire,
}

// Outstanding returns what another CA lacks to complete a phase of a rotation to the root with the ID to, or nil if it
// has completed the phase. leaving are the roots that the rotation removes. The report may be nil.
func Outstanding(r *document.Report, to string, leaving []string, phase document.Phase) []string {
	if r == nil {
		return []string{"its server: has not reported yet"}
	}
	why := ""
	if r.Failure != "" {
		why = "; " + r.Failure
	}
	p := r.Progress
	switch {
	case p == nil && r.Signing != to:
		return []string{fmt.Sprintf("its server: has not started to rotate to root %s%s", to, why)}
	case p != nil && p.ToRoot != to:
		return append([]string{fmt.Sprintf("its server: is still rotating to root %s%s", p.ToRoot, why)}, p.Waiting...)
	case p != nil && slices.Index(phaseOrder, p.Phase) < slices.Index(phaseOrder, phase):
		return append([]string{fmt.Sprintf("its rotation: is still in phase %s", p.Phase)}, p.Waiting...)
	case p != nil && p.Phase == phase && len(p.Waiting) > 0:
		return p.Waiting
	}
	for _, root := range leaving {
		if phase == document.PhaseRetire && slices.Contains(r.Roots, root) {
			return []string{fmt.Sprintf("its server: still trusts root %s", root)}
		}
	}
	return nil
}
