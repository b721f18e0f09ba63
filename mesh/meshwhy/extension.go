package meshwhy

import (
	"cmp"
	"encoding/json"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh"
)

const fixEnforcement = "give the pod a proxy that enforces it, or change the policy; see docs/reference/enforcement.md"

// Extension adds the checks "policies" and "enforcement" to the diagnosis of a pod or a machine.
type Extension struct{}

// CheckSubject reports the policies that the pod's proxy, if it has one, does not enforce as written.
func (Extension) CheckSubject(r *why.Report, answers []*adminv1.InspectWorkloadResponse) {
	var best []enforcement.Notice
	for i, a := range answers {
		var notices []enforcement.Notice
		if data := a.GetEnforcement(); len(data) > 0 && json.Unmarshal(data, &notices) != nil {
			r.Add("enforcement", why.Unknown, "use the server's version of this command", "the answer cannot be read")
			return
		}
		// Take the answer with the fewest notices, because only one replica may know of a pod's own Envoy.
		if i == 0 || len(notices) < len(best) {
			best = notices
		}
	}
	for _, n := range best {
		addNotice(r, "", n)
	}
}

// addNotice adds a policy that is not enforced as written: as a problem if that leaves a gap, and otherwise as a note.
func addNotice(r *why.Report, prefix string, n enforcement.Notice) {
	if n.Gap() {
		r.Add("enforcement", why.Problem, fixEnforcement, "%s%s", prefix, n)
	} else {
		r.Add("enforcement", why.Note, "", "%s%s", prefix, n)
	}
}

// CheckAgent checks that the server, the agent and its proxies have the same generation of the policies.
func (Extension) CheckAgent(r *why.Report, a *adminv1.InspectedAgent) {
	const fix = "run `chancery policy status`"
	p := a.GetReport().GetPolicies()
	server := a.GetPolicyGeneration()
	for _, x := range p.GetRejections() {
		remedy := "correct the policy; " + fix
		if x.GetBy() == mesh.NotInMeshRejecter {
			remedy = "add or correct its WorkloadEntry; run `chancery mesh status`"
		}
		r.Add("policies", why.Problem, remedy, "%s rejected %s: %s", x.GetBy(),
			cmp.Or(x.GetResource(), "the policies"), x.GetMessage())
	}
	switch {
	case p == nil && a.GetKind() == why.KindMachine: // a machine needs none
	case len(p.GetRejections()) > 0: // reported above
	case p == nil && a.GetKind() == why.KindNode:
		r.Add("policies", why.Note, "", "no proxy of the pod has requested policies from the node agent")
	case p == nil:
		r.Add("policies", why.Note, "", "the agent serves none, because its config has no labels")
	case a.GetPolicyError() != "":
		r.Add("policies", why.Problem, fix, "the agent does not get the policies as they are: %s", a.GetPolicyError())
	case !p.GetKnown():
		r.AddBehind("policies", "check that the server has a policy section; "+fix,
			"the agent has received no policies, so its proxies deny all traffic")
	case server == 0:
		r.Add("policies", why.Unknown, fix, "the agent uses policies that its server has not confirmed")
	case !p.GetConfirmed():
		r.AddBehind("policies", fix, "the server has generation %d, but the agent uses cached policies", server)
	case p.GetGeneration() < server:
		r.AddBehind("policies", fix, "the server has generation %d, but the agent has %d", server, p.GetGeneration())
	case p.GetProxies() == 0:
		r.Add("policies", why.OK, "", "server and agent have generation %d; no proxy gets filters over ECDS", server)
	case p.GetAcknowledged() < p.GetGeneration():
		r.AddBehind("policies", why.FixProxyLog,
			"server and agent have generation %d, but a proxy has acknowledged only %d", server, p.GetAcknowledged())
	default:
		r.Add("policies", why.OK, "", "server, agent and proxy have generation %d", server)
	}
}
