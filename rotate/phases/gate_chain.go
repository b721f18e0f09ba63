package phases

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// rotationLifetimes is how many of the longest leaf lifetimes a root rotation may take.
const rotationLifetimes = 3

// chainGate decides GateChain.
type chainGate struct {
	doc           *document.Document
	state         *document.DomainState
	rotation      *document.Rotation
	goal          document.Goal
	now           time.Time
	statusRecords []statusrecord.Record
	leafTTL       time.Duration
	breaks        func(path []*x509.Certificate) []string
	findCRLGap    func(*document.DomainState) string // Evidence.CRLGap
}

func newChainGate(in *phaseInput) *chainGate {
	return &chainGate{
		doc: in.doc, state: in.state, rotation: in.rotation, goal: in.goal, now: in.now,
		statusRecords: in.evidence.StatusRecords, leafTTL: in.evidence.LeafTTL, breaks: in.evidence.Breaks,
		findCRLGap: in.evidence.CRLGap,
	}
}

// evaluate returns GateChain, which appears only when it fails, and only while a planned rotation distributes its
// successor. Its override may precede the phase; see Request.Force.
func (cg *chainGate) evaluate() Gate {
	g := Gate{Name: GateChain}
	if cg.breaks != nil && cg.state.Authorities.Get(document.KindRoot, cg.rotation.ToRoot) != nil && cg.goal.Switching {
		g.Waiting = cg.breaks(cg.state.Succession().SuccessorPath())
	}
	if gap := cg.crlGap(); gap != "" {
		g.Waiting = append(g.Waiting, gap)
	}
	if len(g.Waiting) == 0 {
		return Gate{}
	}
	for i, line := range g.Waiting {
		g.Waiting[i] = "the new chain: " + statusrecord.NeedsAction + line
	}
	return g
}

// crlGap says what the successor would take from the crl.pem of files in use, or returns "".
//
// The wait must end before the predecessor expires. Under an external root, expiryRule ends it. Under a generated
// one, the server renews the predecessor, but only until that root expires.
func (cg *chainGate) crlGap() string {
	if cg.findCRLGap == nil || !cg.goal.Planned || cg.rotation.Reason == document.ReasonUndo ||
		!UsesFiles(cg.doc, cg.statusRecords) {
		return ""
	}
	if root := cg.state.Authorities.Get(document.KindRoot, cg.rotation.FromRoot); root != nil && root.HasKey() &&
		root.Expired(cg.now.Add(rotationLifetimes*cg.leafTTL)) {
		return ""
	}
	return cg.findCRLGap(cg.state)
}
