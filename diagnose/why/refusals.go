package why

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// recent is how long a refusal may count as a problem. Refused callers retry sooner than that.
	recent = 10 * time.Minute
	// remembered is how long a refusal is mentioned at all.
	remembered  = time.Hour
	maxRefusals = 5
)

// remedies says what to do about a refusal, by the start of its reason. The first match applies.
var remedies = []struct{ prefix, fix string }{
	{"TOKEN_AUDIENCE", "give the pod's projected token one of the cluster's audiences"},
	{"TOKEN_EXPIRED", "check that the token file is refreshed, and the clocks"},
	{"TOKEN_NOT_POD_BOUND", "use a projected service account token"},
	{"TOKEN_REPLAYED", "use a new token for each enrollment; if the first was not yours, evict the machine"},
	{"TOKEN_", "compare the token with the cluster's issuer and keys in the server's config"},
	{"NO_CREDENTIAL", "check the caller's token file"},
	{"CLUSTER_UNKNOWN", "set the caller's cluster to a name in the server's config"},
	{"IDENTITY_REVOKED", "see `chancery revoke list`; after a restore, wait for the caller's next attempt"},
	{"IDENTITY_NOT_ALLOWED", "make the requested identity match the pod's service account and the server's profile"},
	{"NOT_A_NODE_AGENT", "add the agent's service account to the cluster's nodeAgents"},
	{"TRUST_DOMAIN_NOT_NOW", "configure the caller with the trust domain in the message"},
	{"BUSY", "the server is overloaded; add replicas, or lengthen lifetimes"},
	{"NOT_READY", "run `chancery status`"},
	{"POD_UNKNOWN", fixAPIServer},
	{"uid_not_allowed", "add the process's user to the agent's allowUIDs"},
	{"REGISTRATION_UNKNOWN", "see `chancery registration list`"},
	{"not_registered", "if the process should have an identity, correct the selector or add a registration; see " +
		"`chancery registration list`"},
}

// remedy returns the fix for a refusal's reason, or otherwise if remedies has none.
func remedy(reason, otherwise string) string {
	for _, r := range remedies {
		if strings.HasPrefix(reason, r.prefix) {
			return r.fix
		}
	}
	return otherwise
}

func describeRefusal(r *adminv1.RecentRefusal) string {
	times := "at"
	if r.GetCount() > 1 {
		times = fmt.Sprintf("%d times, last at", r.GetCount())
	}
	return fmt.Sprintf("%s %s: %s: %s", times, text.Time(r.GetLast().AsTime()), r.GetReason(), r.GetDetail())
}

// checkRefusals reports the requests that the servers have refused. A recent refusal is a problem if nothing was issued
// since, and if either it certainly came from the subject or the subject has no usable certificate.
func checkRefusals(report *Report, in *inspection, usable bool) {
	var all []*adminv1.RecentRefusal
	for _, a := range in.Answers {
		all = append(all, a.GetRefusals()...)
	}
	all = slices.DeleteFunc(all, func(r *adminv1.RecentRefusal) bool {
		return in.now.Sub(r.GetLast().AsTime()) > remembered || refusesAgent(r) // holderCheck reports those
	})
	slices.SortStableFunc(all, func(a, b *adminv1.RecentRefusal) int {
		return b.GetLast().AsTime().Compare(a.GetLast().AsTime())
	})
	if len(all) == 0 {
		report.Add("refusals", OK, "",
			"the server remembers no refusal for it; it keeps them for an hour, or until it restarts")
	}
	for _, r := range all[:min(len(all), maxRefusals)] {
		last := r.GetLast().AsTime()
		who := r.GetCaller()
		own := who != "" && (in.Request.GetMachine() != "" || "pod "+r.GetPod() == report.Subject)
		// An agent asks for a deleted registration until it learns of that.
		own = own && r.GetReason() != "REGISTRATION_UNKNOWN"
		who = cmp.Or(who, "an unauthenticated caller at "+r.GetRemote())
		superseded := len(in.issued) > 0 && in.issued[0].GetIssued().AsTime().After(last)
		status := Note
		fix := ""
		if !superseded && in.now.Sub(last) < recent && (own || !usable) {
			status = Problem
			fix = remedy(r.GetReason(), "see the server's audit log")
		}
		report.Add("refusals", status, fix, "the server refused %s %s", who, describeRefusal(r))
	}
}

// checkAttestation reports the callers that the agent has refused. Except for an outdated proxy, that is a problem only
// while the agent serves no other caller.
func checkAttestation(report *Report, a *adminv1.InspectedAgent) {
	seen := a.GetReport()
	served := slices.ContainsFunc(seen.GetConsumers(), (*adminv1.AgentConsumer).GetConnected)
	for _, r := range seen.GetRefusals() {
		age := seen.GetTime().AsTime().Sub(r.GetLast().AsTime())
		fix := remedy(r.GetReason(), fixAgentLog)
		switch {
		case r.GetReason() == agent.ReasonOutdatedProxy:
			report.Add("proxy", Problem, "replace the proxy (docs/traffic/proxy.md#outdated-proxies)",
				"the agent refuses to configure the proxy of %s: %s", r.GetPod(), r.GetDetail())
		case age > remembered: // too old to mention
		case a.GetKind() == KindNode && r.GetPod() == "":
			if !served {
				report.Add("attestation", Note, fix,
					"the agent refused a process that it could not attribute to any pod %s", describeRefusal(r))
			}
		case a.GetKind() == KindMachine && age <= recent: // any user of a machine can cause a refusal
			report.Add("attestation", Note, fix, "the agent refused a process %s", describeRefusal(r))
		case served || age > recent:
			report.Add("attestation", Note, "", "the agent refused a process %s", describeRefusal(r))
		default:
			report.Add("attestation", Problem, fix, "the agent refused a process %s", describeRefusal(r))
		}
	}
}
