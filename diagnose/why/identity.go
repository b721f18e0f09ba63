package why

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// diagnoseIdentity judges a SPIFFE ID by its revocation, its registrations and the reports on its users.
func diagnoseIdentity(f *identityFacts) Report {
	report := &Report{Subject: "identity " + f.id, SPIFFEID: f.id}
	if f.revoked {
		report.Add("revocation", Problem, FixRevoked(f.id), "it is revoked")
	} else {
		report.Add("revocation", OK, "", "the identity is not revoked")
	}
	for _, r := range f.registrations[:min(len(f.registrations), maxDiagnosed)] {
		where := "machine " + r.GetMachine()
		selectors := strings.Join(r.GetSelectors(), ", ")
		if r.GetMachine() == "" {
			where = "the machines of group " + r.GetGroup()
		}
		report.Add("registration", OK, "", "%s gives it to the processes with %s on %s", r.GetId(), selectors, where)
	}
	if n := len(f.registrations) - maxDiagnosed; n > 0 {
		report.Add("registration", Note, "see `chancery registration list`", "it has %d more", n)
	}
	checkInUse(report, f)
	for _, u := range f.users[:min(len(f.users), maxDiagnosed)] {
		checkUser(report, u)
	}
	if n := len(f.users) - maxDiagnosed; n > 0 {
		report.Add("holder", Unknown, "ask about one by its name; `chancery ui` lists them", "%s not checked",
			text.Phrase(n, "more pod or machine was", "more pods or machines were"))
	}
	for _, replica := range f.silent {
		report.Add("replicas", Unknown, "", "the agents and clients of %s", replica)
	}
	report.Conclude("Identity "+f.id, "is in use, and no problem was found", partlyChecked)
	return *report
}

// checkInUse checks that some pod or machine has a certificate for the identity.
func checkInUse(report *Report, f *identityFacts) {
	diagnosed := f.users[:min(len(f.users), maxDiagnosed)]
	mayHaveAgent := func(u *identityUser) bool { return u.report == nil || !u.report.agentAbsent }
	switch {
	case len(f.heldAs) > 0 && !slices.Contains(f.heldAs, f.id):
		report.Add("identity", OK, "", "a certificate for it is in use, with the name %s", f.heldAs[0])
	case slices.ContainsFunc(f.users, func(u *identityUser) bool { return u.holds }):
		report.Add("identity", OK, "", "a certificate for it is in use")
	case len(f.silent) > 0:
		report.Add("identity", Unknown, "ask again when every replica answers",
			"no replica that answered knows of its use")
	case len(diagnosed) > 0 && !slices.ContainsFunc(diagnosed, mayHaveAgent):
		report.Add("identity", Problem, "get the machine's agent running and connected; its checks follow",
			"no connected agent has a certificate for it")
	case len(f.users) > 0:
		report.Add("identity", Problem,
			"start the program, and compare it with the selectors; the agent's refusals follow",
			"no connected agent has a certificate for it")
	case len(f.registrations) > 0:
		report.Add("identity", Problem, "see `chancery machine list`", "no enrolled machine is in its group")
	default:
		report.Add("identity", Problem, "check its spelling, or add a registration; for a pod, ask about NAMESPACE/POD",
			"no registration gives it, and no connected agent or client has a certificate for it")
	}
}

// checkUser adds the verdict on one pod or machine, followed by the checks that explain it.
func checkUser(report *Report, u *identityUser) {
	r := u.report
	switch {
	case r == nil:
		report.Add("holder", Unknown, "", "the server does not know the pod of a client that has a certificate for it")
		return
	case u.direct && pathOf(r.SPIFFEID) != pathOf(report.SPIFFEID): // a ztunnel
		report.Add("holder", Unknown, "ask about the pod that it serves", "%s requested it for another pod", r.Subject)
		return
	}
	if u.holds {
		report.Add("holder", OK, "", "%s has a certificate for it", r.Subject)
	} else {
		report.Add("holder", Note, "", "%s has no certificate for it that the server knows of", r.Subject)
	}
	for _, c := range r.Checks {
		explainsLack := c.Name == "attestation" && !u.holds
		if c.Status == Problem || c.Status == Unknown || explainsLack {
			report.Add(c.Name, c.Status, c.Fix, "%s: %s", r.Subject, c.Text)
		}
	}
}
