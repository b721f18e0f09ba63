package why

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

const fixAgentLog = "read the agent's log"

// checkAgent compares one connected agent with the server, and its consumers with the agent.
func (d *diagnosis) checkAgent(from *answer, a *adminv1.InspectedAgent) {
	d.add("agent", OK, "", "%s is connected from %s%s; release %s", nameOf(a), a.GetRemote(), d.on(from),
		a.GetRelease())
	for _, c := range a.GetClaims() {
		d.add("agent", Problem, "run `chancery doctor` beside the agent", "%s %q is reported by the agent%s",
			c.GetId(), c.GetText(), status.Deadline(c.GetHurts()))
	}
	if a.GetRevoked() && a.GetSpiffeId() != d.report.SPIFFEID {
		d.add("agent", Problem, fixRevoked(a.GetSpiffeId()),
			"the agent's own identity %s is revoked, so it gets no certificates", a.GetSpiffeId())
	}
	r := a.GetReport()
	if r == nil { // without a report, check the SVIDs that the server has sent to the agent
		d.unsure = true
		d.add("proxy", Unknown, fixAgentLog,
			"the agent did not report on its proxies, roots and policies: %s", a.GetNoReport())
		for _, c := range a.GetServed() {
			registered := slices.ContainsFunc(d.pod().GetIds(), func(x *adminv1.PodID) bool {
				return pathOf(x.GetSpiffeId()) == pathOf(c.GetSpiffeId())
			})
			d.checkHeld(a.GetKind(), c, registered)
		}
		d.checkUpdate(a)
		return
	}
	if r.GetListError() != "" {
		d.behind("agent", "run `chancery status`", "%s", r.GetListError())
	} else if len(r.GetIdentities()) == 0 {
		d.behind("svid", fixAgentLog, "the agent does not know it yet")
	}
	// reported has the paths of the IDs that the agent has reported on. A node agent should report on each of the pod's
	// IDs.
	reported := map[string]bool{pathOf(d.report.SPIFFEID): true}
	for _, id := range identitiesOf(r) {
		d.checkAgentIdentity(a.GetKind(), id)
		reported[pathOf(cmp.Or(id.GetSvid().GetSpiffeId(), id.GetName()))] = true
	}
	for _, x := range d.pod().GetIds() {
		if a.GetKind() == kindNode && x.GetError() == "" && !reported[pathOf(x.GetSpiffeId())] {
			d.add("svid", Unknown, "ask again", "the agent did not report on %s", x.GetSpiffeId())
		}
	}
	d.checkBundle(a)
	d.checkConsumers(r)
	d.checkPolicies(a)
	d.checkAttestation(a)
}

// identitiesOf returns all identities in an agent's report, including those from registrations.
func identitiesOf(r *adminv1.AgentReport) []*adminv1.AgentIdentity {
	return slices.Concat(r.GetIdentities(), r.GetRegistered())
}

// checkAgentIdentity checks that an agent has an SVID for one identity, and that its last renewal succeeded.
func (d *diagnosis) checkAgentIdentity(kind string, id *adminv1.AgentIdentity) {
	of := ""
	if id.GetName() != "" {
		of = " for registration " + id.GetName()
	}
	if id.GetSvid() == nil {
		d.behind("svid", "see the refusals below, and the agent's log", "the agent has no SVID%s: %s", of,
			cmp.Or(id.GetError(), "its first request has not been answered"))
		return
	}
	d.checkHeld(kind, id.GetSvid(), id.GetName() != "")
	if id.GetError() != "" {
		d.add("svid", Problem, "fix the cause before the SVID expires; the agent keeps trying",
			"the agent's last renewal%s failed: %s", of, id.GetError())
	}
}

// checkHeld compares an SVID that an agent holds with the last one that any replica issued for the same ID. kind is the
// kind of agent. registered is set if the SVID comes from a registration, so that its ID may differ from the subject's
// own.
func (d *diagnosis) checkHeld(kind string, held *certificate, registered bool) {
	who := "the agent holds"
	registered = registered || kind == kindMachine
	if registered {
		who += ", for " + held.GetSpiffeId() + ","
	}
	if !d.checkUsable(held, who, "the agent renews it as soon as it may; if it does not, read its log") {
		return
	}
	if expected := d.report.SPIFFEID; !registered && expected != "" && held.GetSpiffeId() != expected {
		const format = "the agent's SVID is for %s; the next is for %s"
		if pathOf(held.GetSpiffeId()) == pathOf(expected) { // a migration takes effect with the next renewal
			d.add("svid", Note, "", format, held.GetSpiffeId(), expected)
		} else {
			d.add("svid", Problem, "restart the agent without its cache", format, held.GetSpiffeId(), expected)
		}
	}
	last := collect.Find(d.issued, func(c *certificate) bool {
		return c.GetVia() == kind && pathOf(c.GetSpiffeId()) == pathOf(held.GetSpiffeId())
	})
	isLast := func(c *certificate) bool { return last != nil && bytes.Equal(last.GetSerial(), c.GetSerial()) }
	isLogged := func(c *certificate) bool { return c.GetVia() == "log" && bytes.Equal(c.GetSerial(), held.GetSerial()) }
	others := d.sharingIdentity(held)
	switch {
	case isLast(held):
		d.add("svid", OK, "", "%s %s, the last that the server issued", who, d.describe(held))
	case kind == kindNode && slices.ContainsFunc(others, isLast):
		d.add("svid", OK, "", "%s %s, and also the last that the server issued for this ID", who, d.describe(held))
	case last != nil && kind == kindMachine && len(others) > 0:
		d.add("svid", Unknown, "", "%s %s; several registrations have this identity, and the server remembers only "+
			"the last certificate", who, d.describe(held))
	case last != nil && !last.GetNotAfter().AsTime().Before(held.GetNotAfter().AsTime()):
		d.behind("svid", fixAgentLog+" for why it did not accept the newer one", "%s %s, but the server last issued %s",
			who, d.describe(held), d.describe(last))
	case slices.ContainsFunc(d.issued, isLogged):
		d.add("svid", OK, "", "%s %s, which is in the issuance log", who, d.describe(held))
	default:
		d.add("svid", Unknown, "ask again after the next renewal",
			"%s %s, which no replica that answered has issued since it started or has found in its log",
			who, d.describe(held))
	}
}

// sharingIdentity returns the other SVIDs of the same identity that agents hold.
func (d *diagnosis) sharingIdentity(held *certificate) (others []*certificate) {
	for _, from := range d.Answers {
		for _, a := range from.GetAgents() {
			for _, o := range identitiesOf(a.GetReport()) {
				if o.GetSvid() != held && o.GetSvid().GetSpiffeId() == held.GetSpiffeId() {
					others = append(others, o.GetSvid())
				}
			}
		}
	}
	return others
}

// checkUpdate reports whether the agent has acknowledged the last roots and CRLs, and adds a finding if not.
func (d *diagnosis) checkUpdate(a *adminv1.InspectedAgent) bool {
	switch {
	case a.GetUpdateRejected() != "":
		d.add("bundle", Problem, fixAgentLog, "the agent rejected the last roots and CRLs: %s", a.GetUpdateRejected())
	case a.GetUpdatePending():
		d.behind("bundle", fixAgentLog, "the agent has not acknowledged the last roots and CRLs")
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
func (d *diagnosis) checkBundle(a *adminv1.InspectedAgent) {
	var server uint64
	for _, from := range d.Answers {
		server = max(server, from.GetBundleGeneration())
	}
	agent, known := generationOf(a.GetReport())
	switch {
	case !d.checkUpdate(a) || !known: // checkUpdate has added a finding, or there is nothing to compare
	case server == 0:
		d.add("bundle", Unknown, "run `chancery status`",
			"the server has no bundle; the agent has generation %d", agent)
	case agent != server:
		d.behind("bundle", "run `chancery replica list` to find a replica that is behind, and "+fixAgentLog,
			"the server has generation %d, but the agent has %d", server, agent)
	default:
		d.add("bundle", OK, "", "server and agent have generation %d", server)
	}
}

// checkPolicies checks that the server, the agent and its proxies have the same generation of the policies.
func (d *diagnosis) checkPolicies(a *adminv1.InspectedAgent) {
	const fix = "run `chancery policy status`"
	p := a.GetReport().GetPolicies()
	server := a.GetPolicyGeneration()
	for _, x := range p.GetRejections() {
		remedy := "correct the policy; " + fix
		if x.GetBy() == mesh.NotInMeshRejecter {
			remedy = "add or correct its WorkloadEntry; run `chancery mesh status`"
		}
		d.add("policies", Problem, remedy, "%s rejected %s: %s", x.GetBy(),
			cmp.Or(x.GetResource(), "the policies"), x.GetMessage())
	}
	switch {
	case p == nil && a.GetKind() == kindMachine, len(p.GetRejections()) > 0: // a machine needs none; rejections are above
	case p == nil && a.GetKind() == kindNode:
		d.add("policies", Note, "", "no proxy of the pod has requested policies from the node agent")
	case p == nil:
		d.add("policies", Note, "", "the agent serves none, because its config has no labels")
	case a.GetPolicyError() != "":
		d.add("policies", Problem, fix, "the agent does not get the policies as they are: %s", a.GetPolicyError())
	case !p.GetKnown():
		d.behind("policies", "check that the server has a policy section; "+fix,
			"the agent has received no policies, so its proxies deny all traffic")
	case server == 0:
		d.add("policies", Unknown, fix, "the agent uses policies that its server has not confirmed")
	case !p.GetConfirmed():
		d.behind("policies", fix, "the server has generation %d, but the agent uses cached policies", server)
	case p.GetGeneration() < server:
		d.behind("policies", fix, "the server has generation %d, but the agent has %d", server, p.GetGeneration())
	case p.GetProxies() == 0:
		d.add("policies", OK, "", "server and agent have generation %d; no proxy gets filters over ECDS", server)
	case p.GetAcknowledged() < p.GetGeneration():
		d.behind("policies", fixProxyLog, "server and agent have generation %d, but a proxy has acknowledged only %d",
			server, p.GetAcknowledged())
	default:
		d.add("policies", OK, "", "server, agent and proxy have generation %d", server)
	}
}
