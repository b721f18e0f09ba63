package evidence

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// phase is the goal for which the evidence is computed.
type phase struct {
	acknowledged bool // Acknowledge has set the other fields
	goal         document.Goal
	since        uint64 // the document version that set the goal
}

// isReportedIn reports whether a status record has evidence for this phase.
func (p *phase) isReportedIn(n *statusrecord.Record) bool {
	return n.Acknowledged >= p.since && n.Evidence.Goal.Equal(p.goal)
}
