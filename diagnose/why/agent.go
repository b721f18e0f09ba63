package why

import (
	"cmp"
	"slices"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
)

const fixAgentLog = "read the agent's log"

// Kinds of agents, as in InspectedAgent.kind.
const (
	KindNode    = "node"
	KindSidecar = "sidecar"
	KindMachine = "machine"
)

// agentCheck compares one connected agent with the server.
type agentCheck struct {
	report *Report
	in     *inspection
	agent  *adminv1.InspectedAgent
}

// checkConnection names the agent and its replica, and reports the problems of the agent itself.
func (ac *agentCheck) checkConnection(from *answer) {
	a := ac.agent
	ac.report.Add("agent", OK, "", "%s is connected from %s%s; release %s", nameOf(a), a.GetRemote(), ac.in.on(from),
		a.GetRelease())
	for _, c := range a.GetClaims() {
		ac.report.Add("agent", Problem, "run `chancery doctor` beside the agent", "%s %q is reported by the agent%s",
			c.GetId(), c.GetText(), status.Deadline(c.GetHurts()))
	}
	if a.GetRevoked() && a.GetSpiffeId() != ac.report.SPIFFEID {
		ac.report.Add("agent", Problem, FixRevoked(a.GetSpiffeId()),
			"the agent's own identity %s is revoked, so it gets no certificates", a.GetSpiffeId())
	}
}

// checkServed checks an agent that has sent no report, by the SVIDs that the server has sent to it.
func (ac *agentCheck) checkServed(svids *svidCheck) {
	a := ac.agent
	ac.report.Add("proxy", Unknown, fixAgentLog,
		"the agent did not report on its proxies, roots and policies: %s", a.GetNoReport())
	for _, c := range a.GetServed() {
		registered := slices.ContainsFunc(ac.in.pod().GetIds(), func(x *adminv1.PodID) bool {
			return pathOf(x.GetSpiffeId()) == pathOf(c.GetSpiffeId())
		})
		svids.checkHeld(a.GetKind(), c, registered)
	}
	ac.checkUpdate()
}

// checkIdentities checks the SVIDs in the agent's report.
func (ac *agentCheck) checkIdentities(svids *svidCheck) {
	a := ac.agent
	r := a.GetReport()
	if r.GetListError() != "" {
		ac.report.AddBehind("agent", "run `chancery status`", "%s", r.GetListError())
	} else if len(r.GetIdentities()) == 0 {
		ac.report.AddBehind("svid", fixAgentLog, "the agent does not know it yet")
	}
	// reported has the paths of the IDs that the agent has reported on. A node agent should report on each of the pod's
	// IDs.
	reported := map[string]bool{pathOf(ac.report.SPIFFEID): true}
	for _, id := range identitiesOf(r) {
		svids.checkAgentIdentity(a.GetKind(), id)
		reported[pathOf(cmp.Or(id.GetSvid().GetSpiffeId(), id.GetName()))] = true
	}
	for _, x := range ac.in.pod().GetIds() {
		if a.GetKind() == KindNode && x.GetError() == "" && !reported[pathOf(x.GetSpiffeId())] {
			ac.report.Add("svid", Unknown, "ask again", "the agent did not report on %s", x.GetSpiffeId())
		}
	}
}

// identitiesOf returns all identities in an agent's report, including those from registrations.
func identitiesOf(r *adminv1.AgentReport) []*adminv1.AgentIdentity {
	return slices.Concat(r.GetIdentities(), r.GetRegistered())
}

// checkUpdate reports whether the agent has acknowledged the last roots and CRLs, and adds a finding if not.
func (ac *agentCheck) checkUpdate() bool {
	a := ac.agent
	switch {
	case a.GetUpdateRejected() != "":
		ac.report.Add("bundle", Problem, fixAgentLog, "the agent rejected the last roots and CRLs: %s",
			a.GetUpdateRejected())
	case a.GetUpdatePending():
		ac.report.AddBehind("bundle", fixAgentLog, "the agent has not acknowledged the last roots and CRLs")
	default:
		return true
	}
	return false
}

// generationOf returns the lowest bundle generation among an agent's SVIDs. known is false if it has none.
func generationOf(r *adminv1.AgentReport) (generation uint64, known bool) {
	for _, id := range r.GetIdentities() {
		if id.GetSvid() != nil && (!known || id.GetBundleGeneration() < generation) {
			generation = id.GetBundleGeneration()
			known = true
		}
	}
	return generation, known
}

// checkBundle checks that the agent has the newest generation of the trust bundle that any replica has.
func (ac *agentCheck) checkBundle() {
	var server uint64
	for _, from := range ac.in.Answers {
		server = max(server, from.GetBundleGeneration())
	}
	agent, known := generationOf(ac.agent.GetReport())
	switch {
	case !ac.checkUpdate() || !known: // checkUpdate has added a finding, or there is nothing to compare
	case server == 0:
		ac.report.Add("bundle", Unknown, "run `chancery status`",
			"the server has no bundle; the agent has generation %d", agent)
	case agent != server:
		ac.report.AddBehind("bundle", "run `chancery replica list` to find a replica that is behind, and "+fixAgentLog,
			"the server has generation %d, but the agent has %d", server, agent)
	default:
		ac.report.Add("bundle", OK, "", "server and agent have generation %d", server)
	}
}

// nameOf names an agent by its kind and its pod or address.
func nameOf(a *adminv1.InspectedAgent) string {
	if a.GetKind() == KindNode {
		return "node agent " + cmp.Or(a.GetPod(), a.GetRemote())
	}
	return "its " + a.GetKind() + " agent"
}
