package phases

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// GateSPIRE holds a root rotation until the workloads of a followed SPIRE deployment are ready for it.
const GateSPIRE = "spire"

// SPIRELead is how long SPIRE's agents get to fetch a changed bundle. They poll every 5 s by default.
const SPIRELead = 15 * time.Second

// spireHasRoot waits until SPIRE's agents, and the readers of its bundle, have had time to get the new root.
func (v *view) spireHasRoot() Gate {
	if v.s.Followed == nil || v.r.Kind != document.KindRoot {
		return Gate{}
	}
	seen, has := v.s.Followed.Ours[v.r.ToRoot]
	if !has {
		return Gate{Name: GateSPIRE, Waiting: []string{
			fmt.Sprintf("SPIRE's bundle lacks root %s; run `chancery spire share --spire-socket PATH`", v.r.ToRoot)}}
	}
	return v.timed(GateSPIRE, seen.Add(max(SPIRELead, v.e.Floor)+clockSkew),
		"SPIRE has the new root; its agents and readers have until ")
}

// spireLeftRoot keeps the old root while SPIRE may sign under it too, unless the root is compromised.
func (v *view) spireLeftRoot() Gate {
	f := v.s.Followed
	if f == nil || len(f.Roots) > 0 || v.r.Kind != document.KindRoot || v.r.Reason == document.ReasonCompromised {
		return Gate{}
	}
	return Gate{Name: GateSPIRE, Waiting: []string{"SPIRE has no root of its own, so it may sign under root " +
		v.r.FromRoot + "; finish with `chancery spire drop`, or move SPIRE to the new root and override this gate"}}
}
