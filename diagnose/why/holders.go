package why

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/sync/hub"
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

// holderCheck finds the agents and direct clients that hold the subject's identity, and checks each. If there is none,
// it says why.
type holderCheck struct {
	report     *Report
	in         *inspection
	svids      *svidCheck
	extensions []Extension
	revoked    bool // the subject's identity is revoked

	unsure    bool // a holder that could not be asked may have a usable certificate
	connected int  // how many proxies and workloads were compared with their agent
}

func (h *holderCheck) run() {
	var unlisted *adminv1.InspectedAgent // an agent on the pod's node that is not in nodeAgents
	covered := map[string]bool{}         // the holders that were checked, by kind of agent or by API
	for _, a := range h.in.Answers {
		for _, agent := range a.GetAgents() {
			if agent.GetUnlisted() {
				unlisted = agent
				continue
			}
			covered[agent.GetKind()] = true
			h.checkAgent(a, agent)
		}
	}
	for _, c := range h.in.issued {
		if via := c.GetVia(); directClients[via] != "" && !covered[via] {
			covered[via] = true
			h.checkClient(c)
		}
	}
	if h.checkRefusedAgent() {
		return
	}
	// Report each kind of agent that was issued a certificate but is not connected.
	for _, kind := range []string{KindSidecar, KindMachine, KindNode} {
		last := collect.Find(h.in.issued, func(c *certificate) bool { return c.GetVia() == kind })
		if last != nil && !covered[kind] {
			h.disconnected(last, kind == KindNode && len(covered) > 0)
			covered[kind] = true
		}
	}
	if len(covered) == 0 {
		h.noAgent(unlisted)
	}
}

// checkAgent compares one connected agent with the server, and its consumers with the agent.
func (h *holderCheck) checkAgent(from *answer, a *adminv1.InspectedAgent) {
	agent := agentCheck{report: h.report, in: h.in, agent: a}
	agent.checkConnection(from)
	if a.GetReport() == nil {
		h.unsure = true
		agent.checkServed(h.svids)
		return
	}
	agent.checkIdentities(h.svids)
	agent.checkBundle()
	h.connected += checkConsumers(h.report, h.in, a.GetReport())
	for _, x := range h.extensions {
		x.CheckAgent(h.report, a)
	}
	checkAttestation(h.report, a)
}

// checkRefusedAgent adds a finding, and returns true, if the server refuses the subject's agent as too old.
func (h *holderCheck) checkRefusedAgent() bool {
	for _, a := range h.in.Answers {
		switch r := collect.Find(a.GetRefusals(), refusesAgent); {
		case r == nil:
		case h.admittedElsewhere(r.GetCaller(), a):
			h.report.Add("agent", Unknown, "ask again in two minutes",
				"an old agent at %s was refused%s, and may have been upgraded since", r.GetRemote(), h.in.on(a))
		default:
			h.unsure = true
			h.report.Add("agent", Problem, r.GetDetail()+" (docs/install/upgrades.md)",
				"the server refuses its agent at %s as too old, so it gets no new roots, CRLs or policies",
				r.GetRemote())
			return true
		}
	}
	return false
}

// admittedElsewhere reports whether an agent with an identity is connected to another replica than the one that has
// refused it. That replica remembers the refusal for some minutes, also after the agent's upgrade.
func (h *holderCheck) admittedElsewhere(id string, refuser *answer) bool {
	return slices.ContainsFunc(h.in.Answers, func(a *answer) bool {
		return a != refuser && slices.ContainsFunc(a.GetAgents(), func(x *adminv1.InspectedAgent) bool {
			return pathOf(x.GetSpiffeId()) == pathOf(id)
		})
	})
}

// refusesAgent reports whether a refusal is that of an agent whose release is not supported.
func refusesAgent(r *adminv1.RecentRefusal) bool { return r.GetReason() == hub.ReasonUnsupported }

// absent adds a finding about a missing agent, which is certain only if every replica answered.
func (h *holderCheck) absent(fix, format string, args ...any) {
	if !h.in.partial() {
		h.report.agentAbsent = true
		h.report.Add("agent", Problem, fix, format, args...)
		return
	}
	h.unsure = true
	h.report.Add("agent", Unknown, fix, "as far as the replicas that answered know, "+format, args...)
}

// disconnected reports an agent that was issued c and is no longer connected. spare is set if the pod has another
// holder, which makes the finding only a note.
func (h *holderCheck) disconnected(c *certificate, spare bool) {
	const format = "its %s agent is not connected; it was last issued %s"
	if spare {
		h.report.Add("agent", Note, fixAgentConnection, format, c.GetVia(), h.in.describe(c))
		return
	}
	h.unsure = true
	h.absent(fixAgentConnection, format, c.GetVia(), h.in.describe(c))
}

// noAgent explains why the subject has no holder at all. unlisted is an agent on the pod's node that is not in
// nodeAgents, or nil.
func (h *holderCheck) noAgent(unlisted *adminv1.InspectedAgent) {
	const none = "no sidecar agent or direct client is known either"
	p := h.in.pod()
	switch {
	case h.in.Request.GetMachine() != "":
		h.unsure = true
		h.absent(fixAgentConnection, "its agent is not connected")
	case !p.GetWatched():
		h.report.Add("agent", Unknown, fixAgentConnection, "no agent or client is known to have this pod's token")
	case unlisted != nil:
		_, path, _ := strings.Cut(unlisted.GetSpiffeId(), "/ns/")
		h.absent("if that agent is yours, add "+strings.Replace(path, "/sa/", "/", 1)+" to the cluster's nodeAgents",
			"the agent on node %s, %s, is not in nodeAgents", p.GetNode(), unlisted.GetSpiffeId())
	case len(p.GetNodeAgentPods()) > 0:
		h.unsure = true
		h.absent(fixAgentConnection, "%s on node %s is not connected%s; %s",
			strings.Join(p.GetNodeAgentPods(), ", "), p.GetNode(), orIdleZtunnel(p), none)
	case len(p.GetNodeAgents()) > 0:
		h.absent("check the node selector and tolerations of the agent's DaemonSet, or give the pod a sidecar agent",
			"no node agent (%s) runs on node %s, and %s", strings.Join(p.GetNodeAgents(), ", "), p.GetNode(), none)
	default:
		h.absent("install the node agent, or give the pod a sidecar agent; if it has one, read that agent's log",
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
func (h *holderCheck) checkClient(c *certificate) {
	who := directClients[c.GetVia()]
	h.report.Add("agent", OK, "", "%s requests certificates directly, last at %s", who,
		text.Time(c.GetIssued().AsTime()))
	fix := "restart it, so that it requests a new certificate"
	if c.GetVia() == "ztunnel" {
		fix = "restart the ztunnel pod of its node, because " + enforcement.RestartReason(dataplane.Ztunnel)
	}
	if h.revoked {
		fix = "once the identity is restored, " + fix
	}
	if h.svids.checkUsable(c, "the server issued it", fix) {
		h.report.Add("svid", OK, "", "the server issued it %s", h.in.describe(c))
	}
	h.report.Add("proxy", Unknown, "", "%s does not report which certificate and roots it uses", who)
}
