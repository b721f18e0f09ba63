package phases

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// SPIRELead is how long SPIRE's agents get to fetch a changed bundle. They poll every 5 s by default.
const SPIRELead = 15 * time.Second

// spireGate decides GateSPIRE.
type spireGate struct {
	state    *document.DomainState
	rotation *document.Rotation
	now      time.Time
	floor    time.Duration
}

func newSpireGate(in *phaseInput) *spireGate {
	return &spireGate{state: in.state, rotation: in.rotation, now: in.now, floor: in.evidence.Floor}
}

// hasRoot waits until SPIRE's agents, and the readers of its bundle, have had time to get the new root.
func (sg *spireGate) hasRoot() Gate {
	if sg.state.Followed == nil || sg.rotation.Kind != document.KindRoot {
		return Gate{}
	}
	seen, has := sg.state.Followed.Ours[sg.rotation.ToRoot]
	if !has {
		return Gate{Name: GateSPIRE, Waiting: []string{
			fmt.Sprintf("SPIRE's bundle lacks root %s; run `chancery spire share --spire-socket PATH`", sg.rotation.ToRoot)}}
	}
	return timedGate(GateSPIRE, sg.now, seen.Add(max(SPIRELead, sg.floor)+clockSkew),
		"SPIRE has the new root; its agents and readers have until ")
}

// leftRoot keeps the old root while SPIRE may sign under it too, unless the root is compromised.
func (sg *spireGate) leftRoot() Gate {
	r := sg.rotation
	f := sg.state.Followed
	if f == nil || len(f.Roots) > 0 || r.Kind != document.KindRoot || r.Reason == document.ReasonCompromised {
		return Gate{}
	}
	return Gate{Name: GateSPIRE, Waiting: []string{"SPIRE has no root of its own, so it may sign under root " +
		r.FromRoot + "; finish with `chancery spire drop`, or move SPIRE to the new root and override this gate"}}
}
