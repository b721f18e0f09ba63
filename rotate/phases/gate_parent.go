package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

const undistributed = "other clusters do not have the new issuer's CRL yet"

// parentGate decides GateParent.
type parentGate struct {
	state    *document.DomainState
	rotation *document.Rotation
	now      time.Time
}

func newParentGate(in *phaseInput) *parentGate {
	return &parentGate{state: in.state, rotation: in.rotation, now: in.now}
}

// evaluate returns GateParent. A deadline does not skip it, because the parent applies the same deadline.
func (pg *parentGate) evaluate() Gate {
	r := pg.rotation
	p := pg.state.Parent
	if p == nil {
		return Gate{}
	} else if r.Kind != document.KindRoot {
		return pg.parentHasCRL()
	}
	listed := func(root string) bool { return p.Root(root) != nil }
	parentSigns := p.Active == r.ToRoot || (listed(r.ToRoot) && !listed(r.FromRoot))
	parentIsPartial := p.Rotation != nil && p.Rotation.ToRoot == r.ToRoot && p.Rotation.Phase == document.PhaseIssue
	distributing := r.Phase == document.PhaseDistribute
	const see = "; `chancery rotate status` at the parent shows what it waits for"
	g := Gate{Name: GateParent}
	switch to := pg.state.Succession().Successor(); {
	case r.Phase == document.PhaseReissue:
		if slices.ContainsFunc(pg.state.Succession().LeavingRoots(), listed) {
			g.Waiting = []string{"the parent still trusts the old root" + see}
		}
	case !parentSigns && !(parentIsPartial && distributing):
		g.Waiting = []string{"the parent has not activated the new root" + see}
	// The parent has not waited for this issuer's CRL. The wait is short, because another cluster may be silent.
	case distributing && to != nil && !p.Distributed(to.ID) && pg.now.Sub(to.Created).Abs() < reportTime:
		g.Waiting = []string{undistributed}
	}
	g.Passed = len(g.Waiting) == 0
	return g
}

// parentHasCRL is the gate of a rotation of the issuer, which the parent does not take part in.
func (pg *parentGate) parentHasCRL() Gate {
	to := pg.state.Succession().Successor()
	if pg.rotation.Phase != document.PhaseDistribute || to == nil || pg.state.Parent.Distributed(to.ID) {
		return Gate{}
	}
	return Gate{Name: GateParent, Waiting: []string{undistributed}}
}
