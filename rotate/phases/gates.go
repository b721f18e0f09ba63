package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// This file lists the gates of each phase. The files gate_*.go decide them.

// Gates returns the gates of the current phase of a trust domain's rotation, or nil if none is in progress.
func Gates(d *document.Document, td trust.Domain, e Evidence, now time.Time) []Gate {
	in := newPhaseInput(d, td, e, now)
	if in == nil {
		return nil
	}
	return gatesOf(in)
}

// gatesOf returns the gates that must all pass at the same time for the phase to finish.
func gatesOf(in *phaseInput) []Gate {
	var all []Gate
	successor := newSuccessorGate(in).evaluate
	replicas := newReplicasGate(in).evaluate
	restarts := func() Gate { return restartsGate(in) } // after the gate secrets; see AwaitsSecrets
	consumers := newConsumersGate(in).evaluate
	readers := newReadersGate(in).evaluate
	stragglers := newStragglersGate(in).evaluate
	issuers := newIssuersGate(in).evaluate
	verifiers := newVerifiersGate(in).evaluate
	secrets := secretsGate(in)
	parent := newParentGate(in).evaluate
	switch in.rotation.Phase {
	case document.PhasePrepare:
		all = []Gate{successor()}
	case document.PhaseDistribute:
		all = []Gate{successor(), replicas(), restarts(), consumers(), secrets, readers(), stragglers(), issuers(),
			newSpireGate(in).hasRoot(), verifiers(), newChainGate(in).evaluate(), parent(), siblingsGate(in)}
	case document.PhaseIssue:
		all = []Gate{successor(), shareGate(in.rotation), verifiers()}
		if in.goal.PinnedOnly {
			all = append(all, restarts(), consumers(), issuers(), parent())
		}
	case document.PhaseActivate:
		all = []Gate{successor(), replicas()}
	case document.PhaseReissue:
		all = []Gate{successor(), restarts(), consumers(), secrets, readers(), stragglers(),
			newWaitGate(in).evaluate(), filesGate(in), issuers(), newSpireGate(in).leftRoot(), verifiers(),
			tokensGate(in), parent(), siblingsGate(in)}
	case document.PhaseRetire:
		all = []Gate{replicas(), restarts(), consumers(), secrets, stragglers(), issuers()}
	default: // written by a newer version: never advance
		all = []Gate{{Name: GateSuccessor, Waiting: []string{fmt.Sprintf("phase %.40q is unknown to this version",
			in.rotation.Phase)}}}
	}
	all = slices.DeleteFunc(all, func(g Gate) bool { return g.Name == "" })
	deadline := newDeadlineRule(in)
	for i := range all {
		g := &all[i]
		if !g.Passed && isOverridden(in.rotation, g.Name) {
			g.Passed = true
			g.Overridden = true
		}
		deadline.limit(g)
		if keep := min(len(g.Waiting), maxWaiting); len(g.Waiting)-keep+g.omitted > 0 {
			g.Waiting = append(g.Waiting[:keep:keep], fmt.Sprintf("and %d more", len(g.Waiting)-keep+g.omitted))
			g.omitted = 0
		}
		completeWaits(in.rotation, g)
	}
	return all
}

// filesGate waits for the last step of a change of plugged-in files: the removal of the old root (decision D7).
func filesGate(in *phaseInput) Gate {
	if in.rotation.Reason != document.ReasonFiles || in.rotation.Back {
		return Gate{}
	}
	g := Gate{Name: GateFiles, Passed: !slices.Contains(in.evidence.Files, in.rotation.FromRoot)}
	if !g.Passed {
		g.Waiting = []string{"remove the old root from the plugged-in files: root " + in.rotation.FromRoot}
	}
	return g
}

// tokensGate returns GateTokens. It waits one token lifetime from the start of reissue, when every replica had stopped
// signing JWT-SVIDs for the old trust domain.
func tokensGate(in *phaseInput) Gate {
	r := in.rotation
	ttl := in.evidence.TokenTTL
	if r.Migration == nil || r.Reason == document.ReasonCompromised || len(in.state.JWTKeys) == 0 || ttl <= 0 {
		return Gate{}
	}
	return timedGate(GateTokens, in.now, r.Since.Add(ttl+clockSkew),
		"JWT-SVIDs of "+r.Migration.From+" may be valid until ")
}

// siblingsGate returns GateSiblings, which Evidence.Siblings computes.
func siblingsGate(in *phaseInput) Gate {
	if in.evidence.Siblings == nil {
		return Gate{}
	}
	g, responding := in.evidence.Siblings(in.state, in.now)
	g.responding = responding
	return g
}
