package why

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// diagnoseIdentity judges a SPIFFE ID by its revocation, its registrations and the reports on its holders.
func diagnoseIdentity(f *identityFacts) Report {
	d := &diagnosis{report: Report{Subject: "identity " + f.id, SPIFFEID: f.id}}
	if f.revoked {
		d.add("revocation", Problem, fixRevoked(f.id), "it is revoked")
	} else {
		d.add("revocation", OK, "", "the identity is not revoked")
	}
	for _, r := range f.registrations[:min(len(f.registrations), maxDiagnosed)] {
		where := "machine " + r.GetMachine()
		selectors := strings.Join(r.GetSelectors(), ", ")
		if r.GetMachine() == "" {
			where = "the machines of group " + r.GetGroup()
		}
		d.add("registration", OK, "", "%s gives it to the processes with %s on %s", r.GetId(), selectors, where)
	}
	if n := len(f.registrations) - maxDiagnosed; n > 0 {
		d.add("registration", Note, "see `chancery registration list`", "it has %d more", n)
	}
	d.checkInUse(f)
	for _, h := range f.holders[:min(len(f.holders), maxDiagnosed)] {
		d.checkHolder(h)
	}
	if n := len(f.holders) - maxDiagnosed; n > 0 {
		d.add("holder", Unknown, "ask about one by its name; `chancery ui` lists them", "%s not checked",
			text.Phrase(n, "more pod or machine was", "more pods or machines were"))
	}
	for _, replica := range f.silent {
		d.add("replicas", Unknown, "", "the agents and clients of %s", replica)
	}
	d.concludeWith("Identity "+f.id, "is in use, and no problem was found", partlyChecked)
	return d.report
}

// checkInUse checks that some pod or machine has a certificate for the identity.
func (d *diagnosis) checkInUse(f *identityFacts) {
	diagnosed := f.holders[:min(len(f.holders), maxDiagnosed)]
	mayHaveAgent := func(h *holder) bool { return h.report == nil || !h.report.agentAbsent }
	switch {
	case slices.ContainsFunc(f.holders, func(h *holder) bool { return h.holds }):
		d.add("identity", OK, "", "a certificate for it is in use")
	case len(f.silent) > 0:
		d.add("identity", Unknown, "ask again when every replica answers", "no replica that answered knows of its use")
	case len(diagnosed) > 0 && !slices.ContainsFunc(diagnosed, mayHaveAgent):
		d.add("identity", Problem, "get the machine's agent running and connected; its checks follow",
			"no connected agent has a certificate for it")
	case len(f.holders) > 0:
		d.add("identity", Problem, "start the program, and compare it with the selectors; the agent's refusals follow",
			"no connected agent has a certificate for it")
	case len(f.registrations) > 0:
		d.add("identity", Problem, "see `chancery machine list`", "no enrolled machine is in its group")
	default:
		d.add("identity", Problem, "check its spelling, or add a registration; for a pod, ask about NAMESPACE/POD",
			"no registration gives it, and no connected agent or client has a certificate for it")
	}
}

// checkHolder adds the verdict on one pod or machine, followed by the checks that explain it.
func (d *diagnosis) checkHolder(h *holder) {
	r := h.report
	switch {
	case r == nil:
		d.add("holder", Unknown, "", "the server does not know the pod of a client that has a certificate for it")
		return
	case h.direct && pathOf(r.SPIFFEID) != pathOf(d.report.SPIFFEID): // a ztunnel
		d.add("holder", Unknown, "ask about the pod that it serves", "%s requested it for another pod", r.Subject)
		return
	}
	if h.holds {
		d.add("holder", OK, "", "%s has a certificate for it", r.Subject)
	} else {
		d.add("holder", Note, "", "%s has no certificate for it that the server knows of", r.Subject)
	}
	for _, c := range r.Checks {
		explainsLack := c.Name == "attestation" && !h.holds
		if c.Status == Problem || c.Status == Unknown || explainsLack {
			d.add(c.Name, c.Status, c.Fix, "%s: %s", r.Subject, c.Text)
		}
	}
}
