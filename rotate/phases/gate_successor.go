package phases

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// successorGate decides GateSuccessor.
type successorGate struct {
	doc         *document.Document
	state       *document.DomainState
	rotation    *document.Rotation
	now         time.Time
	parentError string

	status *replicaStatus
}

func newSuccessorGate(in *phaseInput) *successorGate {
	return &successorGate{
		doc: in.doc, state: in.state, rotation: in.rotation, now: in.now, parentError: in.evidence.ParentError,
		status: newReplicaStatus(in),
	}
}

// evaluate checks that the successor exists, is untainted and, from activate on, is active. The gate appears only when
// it fails.
func (sg *successorGate) evaluate() Gate {
	g := Gate{Name: GateSuccessor}
	if sg.rotation.Phase == document.PhasePrepare {
		g.expected = promptly(sg.rotation, sg.now)
	}
	root := sg.state.Authorities.Get(document.KindRoot, sg.rotation.ToRoot)
	issuer := sg.state.Succession().Successor()
	external := sg.state.Succession().ExternalSuccessor()
	active := sg.rotation.Phase == document.PhaseActivate || sg.rotation.Phase == document.PhaseReissue
	tainted := func(a *document.Authority) bool { return a != nil && a.Tainted != nil }
	inactive := func(a *document.Authority) bool { return a != nil && a.State != document.StateActive }
	switch {
	case sg.rotation.Kind != document.KindRoot && sg.rotation.Kind != document.KindIssuer:
		g.Waiting = []string{fmt.Sprintf("rotation kind %.40q is unknown to this version", sg.rotation.Kind)}
	case sg.rotation.Kind == document.KindRoot && root == nil:
		g.Waiting = []string{"the new root has not been created yet" + sg.leaderLag()}
	case issuer == nil && external && sg.rotation.Phase == document.PhaseDistribute:
		g.Waiting = []string{sg.awaitedIssuer()}
	case issuer == nil && !(external && sg.rotation.Phase == document.PhasePrepare):
		g.Waiting = []string{"the new issuer has not been created yet" + sg.leaderLag()}
	case issuer != nil && sg.rotation.Kind == document.KindRoot && issuer.RootID() != root.ID:
		g.Waiting = []string{fmt.Sprintf("issuer %s is not under root %s", issuer.ID, root.ID)}
	case tainted(root) || tainted(issuer):
		g.Waiting = []string{"the new root or issuer is tainted"}
	case active && (inactive(issuer) || inactive(root)):
		g.Waiting = []string{fmt.Sprintf("issuer %s is not active", issuer.ID)}
	default:
		return Gate{}
	}
	return g
}

// leaderLag explains a missing successor if the leader has not applied the phase's document, for example because it is
// down. Otherwise it returns "".
func (sg *successorGate) leaderLag() string {
	if sg.doc.Leader == nil {
		return ""
	}
	name := sg.doc.Leader.Replica
	switch n := sg.status.record(name); {
	case n == nil:
		return fmt.Sprintf(": the leader, replica %s, has not reported its status", name)
	case n.Acknowledged < sg.rotation.Version:
		return fmt.Sprintf(": the leader, replica %s, has document version %d; the phase began with %d",
			name, n.Acknowledged, sg.rotation.Version)
	}
	return ""
}

// awaitedIssuer tells an admin how the issuer under an external root arrives.
func (sg *successorGate) awaitedIssuer() string {
	if sg.rotation.Reason == document.ReasonFiles {
		return "once all consumers trust the new root, replace the certificate and key in the plugged-in files with " +
			"an issuer under it"
	}
	why := fmt.Sprintf("no issuer under root %s has arrived; it can come from the files in `issuer`, from `parent`, "+
		"or from `chancery authority csr` and `import`", sg.rotation.ToRoot)
	if sg.rotation.Kind == document.KindIssuer {
		why = "the parent CA has not signed the new issuer yet"
	}
	if sg.parentError != "" {
		why += ". The last request failed: " + sg.parentError
	}
	return why
}

// lacksSuccessor reports whether the successor must still be created or imported before it can be distributed. An
// external root is distributed before its issuer arrives.
func lacksSuccessor(s *document.DomainState) bool {
	r := s.Rotation
	root := r.Kind == document.KindRoot && s.Authorities.Get(document.KindRoot, r.ToRoot) == nil
	return root || (!s.Succession().ExternalSuccessor() && s.Succession().Successor() == nil)
}
