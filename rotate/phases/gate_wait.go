package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// waitGate decides GateWait, which waits by time for the leaves that no status record can list.
type waitGate struct {
	state    *document.DomainState
	rotation *document.Rotation
	now      time.Time

	status     *replicaStatus
	stragglers *stragglersGate
	reports    *phaseReports
}

func newWaitGate(in *phaseInput) *waitGate {
	return &waitGate{
		state: in.state, rotation: in.rotation, now: in.now, status: newReplicaStatus(in),
		stragglers: newStragglersGate(in), reports: newPhaseReports(in),
	}
}

// evaluate keeps the old root until Rotation.NotBefore if some replica may be cut off from the store. Such a replica
// signs nothing under the old root that expires later (decision D4).
func (wg *waitGate) evaluate() Gate {
	if wg.rotation.Kind != document.KindRoot {
		return Gate{}
	}
	if keepsKey(wg.state) {
		return wg.earlierLeaves()
	}
	if !wg.mayBeCutOff() {
		return Gate{Name: GateWait, Passed: true}
	}
	g := timedGate(GateWait, wg.now, wg.rotation.NotBefore.Add(clockSkew),
		"a server that was cut off may have signed under the old root until ")
	// Healthy replicas report within seconds.
	if !g.Passed && wg.now.Sub(wg.rotation.Since) < deadGrace && wg.stragglers.evaluate().Name == "" {
		g.Until = time.Time{}
		g.expected = promptly(wg.rotation, wg.now)
		g.Waiting = []string{"not every server has reported yet"}
	}
	return g
}

// mayBeCutOff reports whether some replica may have signed certificates that no record lists. A replica whose record
// covers this phase has stopped signing under the old root, and has listed every holder. An admin who overrides the
// gate stragglers has given up the certificates of the dead ones.
func (wg *waitGate) mayBeCutOff() bool {
	awaitsDead := wg.stragglers.evaluate().Name != "" && !isOverridden(wg.rotation, GateStragglers)
	return awaitsDead || wg.reports.hasSilentReplica()
}

// earlierLeaves returns GateWait for a rotation that keeps a key.
func (wg *waitGate) earlierLeaves() Gate {
	until := wg.rotation.NotBefore.Add(clockSkew)
	for i := range wg.state.Authorities {
		// If an issuer key was certified again under another root during this phase, NotBefore does not cover its
		// leaves.
		a := &wg.state.Authorities[i]
		earlier := func(o document.Authority) bool { return o.ID == a.ID && o.RootID() != a.RootID() }
		if a.Created.After(wg.rotation.Since) && slices.ContainsFunc(wg.state.Authorities, earlier) {
			until = clock.Later(until, wg.rotation.Since.Add(wg.status.longestLeaf()+clockSkew))
		}
	}
	if !wg.state.Succession().KeepsIssuerKey() {
		return timedGate(GateWait, wg.now, until,
			"the root keeps its key, so the old certificates need their CRL until they have expired at ")
	}
	return timedGate(GateWait, wg.now, until,
		"the issuer keeps its key, so consumers cannot show which chain they have; "+
			"certificates that were sent with the old chain are valid until ")
}
