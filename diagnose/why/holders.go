package why

import (
	"cmp"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/sync/hub"
)

// Kinds of agents, as in InspectedAgent.kind.
const (
	kindNode    = "node"
	kindSidecar = "sidecar"
	kindMachine = "machine"
)

// directClients names the holders without an agent, by InspectedCertificate.via.
var directClients = map[string]string{
	"istio":      "an Istio proxy",
	"ztunnel":    "the ztunnel of its node",
	"linkerd":    "a Linkerd proxy",
	"native":     "a client of the native API",
	"kubernetes": "the kubelet",
}

const fixAgentConnection = "check that the agent runs, and read its log for why it cannot reach the server"

// checkHolders finds the agents and direct clients that hold the identity, and checks each.
func (d *diagnosis) checkHolders() {
	var unlisted *adminv1.InspectedAgent // an agent on the pod's node that is not in nodeAgents
	covered := map[string]bool{}         // the holders that were checked, by kind of agent or by API
	for _, a := range d.Answers {
		for _, agent := range a.GetAgents() {
			if agent.GetUnlisted() {
				unlisted = agent
				continue
			}
			covered[agent.GetKind()] = true
			d.checkAgent(a, agent)
		}
	}
	for _, c := range d.issued {
		if via := c.GetVia(); directClients[via] != "" && !covered[via] {
			covered[via] = true
			d.checkClient(c)
		}
	}
	if d.checkRefusedAgent() {
		return
	}
	// Report each kind of agent that was issued a certificate but is not connected.
	for _, kind := range []string{kindSidecar, kindMachine, kindNode} {
		last := collect.Find(d.issued, func(c *certificate) bool { return c.GetVia() == kind })
		if last != nil && !covered[kind] {
			d.disconnected(last, kind == kindNode && len(covered) > 0)
			covered[kind] = true
		}
	}
	if len(covered) == 0 {
		d.noAgent(unlisted)
	}
}

// checkRefusedAgent adds a finding, and returns true, if the server refuses the subject's agent as too old.
func (d *diagnosis) checkRefusedAgent() bool {
	for _, a := range d.Answers {
		if r := collect.Find(a.GetRefusals(), refusesAgent); r != nil {
			d.unsure = true
			d.add("agent", Problem, r.GetDetail()+" (docs/install/upgrades.md)",
				"the server refuses its agent at %s as too old, so it gets no new roots, CRLs or policies", r.GetRemote())
			return true
		}
	}
	return false
}

// refusesAgent reports whether a refusal is that of an agent whose release is not supported.
func refusesAgent(r *adminv1.RecentRefusal) bool { return r.GetReason() == hub.ReasonUnsupported }

// absent adds a finding about a missing agent, which is certain only if every replica answered.
func (d *diagnosis) absent(fix, format string, args ...any) {
	if !d.partial() {
		d.report.agentAbsent = true
		d.add("agent", Problem, fix, format, args...)
		return
	}
	d.unsure = true
	d.add("agent", Unknown, fix, "as far as the replicas that answered know, "+format, args...)
}

// disconnected reports an agent that was issued c and is no longer connected. spare is set if the pod has another
// holder, which makes the finding only a note.
func (d *diagnosis) disconnected(c *certificate, spare bool) {
	const format = "its %s agent is not connected; it was last issued %s"
	if spare {
		d.add("agent", Note, fixAgentConnection, format, c.GetVia(), d.describe(c))
		return
	}
	d.unsure = true
	d.absent(fixAgentConnection, format, c.GetVia(), d.describe(c))
}

// noAgent explains why the subject has no holder at all. unlisted is an agent on the pod's node that is not in
// nodeAgents, or nil.
func (d *diagnosis) noAgent(unlisted *adminv1.InspectedAgent) {
	const none = "no sidecar agent or direct client is known either"
	p := d.pod()
	switch {
	case d.Request.GetMachine() != "":
		d.unsure = true
		d.absent(fixAgentConnection, "its agent is not connected")
	case !p.GetWatched():
		d.add("agent", Unknown, fixAgentConnection, "no agent or client is known to have this pod's token")
	case unlisted != nil:
		_, path, _ := strings.Cut(unlisted.GetSpiffeId(), "/ns/")
		d.absent("if that agent is yours, add "+strings.Replace(path, "/sa/", "/", 1)+" to the cluster's nodeAgents",
			"the agent on node %s, %s, is not in nodeAgents", p.GetNode(), unlisted.GetSpiffeId())
	case len(p.GetNodeAgentPods()) > 0:
		d.unsure = true
		d.absent(fixAgentConnection, "%s on node %s is not connected%s; %s",
			strings.Join(p.GetNodeAgentPods(), ", "), p.GetNode(), orIdleZtunnel(p), none)
	case len(p.GetNodeAgents()) > 0:
		d.absent("check the node selector and tolerations of the agent's DaemonSet, or give the pod a sidecar agent",
			"no node agent (%s) runs on node %s, and %s", strings.Join(p.GetNodeAgents(), ", "), p.GetNode(), none)
	default:
		d.absent("install the node agent, or give the pod a sidecar agent; if it has one, read that agent's log",
			"cluster %s has no nodeAgents for this pod, and %s", p.GetCluster(), none)
	}
}

// orIdleZtunnel returns a clause for a pod that a ztunnel may serve. The server knows a ztunnel only by its
// requests.
func orIdleZtunnel(p *adminv1.InspectedPod) string {
	for _, account := range p.GetNodeAgents() {
		if strings.HasSuffix(account, "/"+dataplane.ZtunnelAccount) {
			return ", or is a ztunnel that has not requested this identity"
		}
	}
	return ""
}

// checkClient checks a direct client, of which the server knows only the last response.
func (d *diagnosis) checkClient(c *certificate) {
	who := directClients[c.GetVia()]
	d.add("agent", OK, "", "%s requests certificates directly, last at %s", who, text.Time(c.GetIssued().AsTime()))
	fix := "restart it, so that it requests a new certificate"
	if c.GetVia() == "ztunnel" {
		fix = "restart the ztunnel pod of its node, because " + enforcement.RestartReason(dataplane.Ztunnel)
	}
	if d.revoked {
		fix = "once the identity is restored, " + fix
	}
	if d.checkUsable(c, "the server issued it", fix) {
		d.add("svid", OK, "", "the server issued it %s", d.describe(c))
	}
	d.add("proxy", Unknown, "", "%s does not report which certificate and roots it uses", who)
}

// checkUsable reports whether a certificate is known to be valid, and adds a finding if not. who starts the finding's
// sentence, as in "the agent holds". It sets d.usable unless the certificate is revoked or has expired.
func (d *diagnosis) checkUsable(c *certificate, who, fix string) bool {
	switch {
	case c.GetRevoked():
		d.behind("svid", fix, "%s %s, which is revoked", who, d.describe(c))
	case d.expired(c):
		d.add("svid", Problem, fix, "%s %s", who, d.describe(c))
	case c.GetRevocationUnknown():
		d.usable = true
		d.add("svid", Unknown, "ask again shortly", "%s %s; the server is still loading its revocations", who,
			d.describe(c))
	default:
		d.usable = true
		return true
	}
	return false
}

// nameOf names an agent by its kind and its pod or address.
func nameOf(a *adminv1.InspectedAgent) string {
	if a.GetKind() == kindNode {
		return "node agent " + cmp.Or(a.GetPod(), a.GetRemote())
	}
	return "its " + a.GetKind() + " agent"
}
