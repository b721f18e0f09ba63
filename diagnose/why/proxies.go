package why

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/text"
)

// FixProxyLog is the remedy for a proxy that is behind its agent.
const FixProxyLog = "check that the proxy is not stuck, and read its log"

// checkConsumers compares each process on the agent's socket with the agent. It returns how many are connected and
// could be compared.
func checkConsumers(report *Report, in *inspection, r *adminv1.AgentReport) (compared int) {
	current := func(c *certificate) bool {
		return slices.ContainsFunc(identitiesOf(r), func(id *adminv1.AgentIdentity) bool {
			return id.GetSvid() != nil && bytes.Equal(id.GetSvid().GetSerial(), c.GetSerial())
		})
	}
	generation, _ := generationOf(r)
	for _, c := range r.GetConsumers() {
		svids := c.GetSvids()
		switch {
		case c.GetConnected():
			if checkConsumer(report, in, c, current, generation) {
				compared++
			}
		case len(svids) == 0: // disconnected, and it never got an SVID
		case current(svids[len(svids)-1]):
			report.Add("proxy", Note, "", "%s was sent the agent's SVID, and is no longer connected", consumerName(c))
		default:
			report.Add("proxy", Unknown, "if the process still runs, check its connection to the agent's socket",
				"%s is no longer connected, and may still use %s", consumerName(c), in.describe(svids[len(svids)-1]))
		}
	}
	if len(r.GetConsumers()) == 0 && !report.crashing {
		fix := "if one should be, check that it mounts the agent's socket and uses its path"
		if in.Request.GetMachine() != "" {
			fix = "if one should be, check that it uses the agent's socket and matches a registration"
		}
		report.Add("proxy", Note, fix, "no proxy or workload is connected to the agent")
	}
	if n := r.GetOmitted(); n > 0 {
		report.Add("proxy", Unknown, "", "%s not checked",
			text.Phrase(n, "more consumer or identity was", "more consumers or identities were"))
	}
	return compared
}

func consumerName(c *adminv1.AgentConsumer) string {
	if c.GetWorkloadApi() {
		return "the workload (" + c.GetName() + ")"
	}
	return "the proxy (" + c.GetName() + ")"
}

// checkConsumer compares one connected proxy or workload with its agent. current reports whether a certificate is one
// of the agent's present SVIDs. generation is that of the agent's bundle. It returns false if there is no SVID to agree
// on.
func checkConsumer(
	report *Report, in *inspection, c *adminv1.AgentConsumer, current func(*certificate) bool, generation uint64,
) bool {
	who := consumerName(c)
	svids := c.GetSvids()
	for _, x := range c.GetRejections() {
		if c.GetWorkloadApi() { // only a writer of files reports failures there
			report.Add("program", Problem, "correct the program's configuration or its reload; rotations wait for it",
				"%s could not put its SVID to use: %s", who, x.GetMessage())
			continue
		}
		report.Add("proxy", Problem, "correct what the message names; rotations wait for this proxy",
			"%s rejected %s: %s", who, x.GetResource(), x.GetMessage())
	}
	if names := c.GetUnknownNames(); len(names) > 0 {
		report.AddBehind("proxy", "correct the secret's name in the proxy's config",
			"%s requests %s, which does not exist for it", who, strings.Join(names, ", "))
	}
	unacked := slices.IndexFunc(svids, func(s *certificate) bool { return current(s) && !s.GetAcknowledged() })
	held := slices.IndexFunc(svids, current)
	switch {
	case len(c.GetRejections()) > 0: // reported above
	case unacked >= 0:
		report.AddBehind("proxy", FixProxyLog, "%s has not acknowledged %s", who, in.describe(svids[unacked]))
	case held < 0 && len(svids) > 0:
		report.AddBehind("proxy", FixProxyLog+"; a new SVID is withheld until its root is acknowledged",
			"%s still has %s, not the agent's SVID", who, in.describe(svids[len(svids)-1]))
	case c.GetHasRoots() && c.GetBundleGeneration() < generation:
		report.AddBehind("proxy", FixProxyLog, "%s has acknowledged bundle generation %d, but the agent has %d", who,
			c.GetBundleGeneration(), generation)
	case held < 0:
		report.Add("proxy", Note, "", "%s is connected, but has not been sent an SVID", who)
		return false
	case !c.GetHasRoots():
		report.Add("proxy", Unknown, "let it get its validation context from the agent, so that rotations can track it",
			"%s has the agent's SVID, but gets its roots elsewhere", who)
	default:
		verb := "has acknowledged"
		older := ""
		if c.GetWorkloadApi() {
			verb = "was sent"
		}
		if i := slices.IndexFunc(svids, func(s *certificate) bool { return !current(s) }); i >= 0 {
			older = fmt.Sprintf("; under another name it may still use %s", in.describe(svids[i]))
		}
		report.Add("proxy", OK, "", "%s %s SVID %x and bundle generation %d%s", who, verb, svids[held].GetSerial(),
			c.GetBundleGeneration(), older)
	}
	return true
}
