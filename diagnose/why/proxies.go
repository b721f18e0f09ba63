package why

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

const fixProxyLog = "check that the proxy is not stuck, and read its log"

// checkConsumers compares each process on the agent's socket with the agent.
func (d *diagnosis) checkConsumers(r *adminv1.AgentReport) {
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
			d.connected++
			d.checkConsumer(c, current, generation)
		case len(svids) == 0: // disconnected, and it never got an SVID
		case current(svids[len(svids)-1]):
			d.add("proxy", Note, "", "%s was sent the agent's SVID, and is no longer connected", consumerName(c))
		default:
			d.add("proxy", Unknown, "if the process still runs, check its connection to the agent's socket",
				"%s is no longer connected, and may still use %s", consumerName(c), d.describe(svids[len(svids)-1]))
		}
	}
	if len(r.GetConsumers()) == 0 {
		fix := "if one should be, check that it mounts the agent's socket and uses its path"
		if d.Request.GetMachine() != "" {
			fix = "if one should be, check that it uses the agent's socket and matches a registration"
		}
		d.add("proxy", Note, fix, "no proxy or workload is connected to the agent")
	}
	if n := r.GetOmitted(); n > 0 {
		d.add("proxy", Unknown, "", "%s not checked",
			text.Phrase(n, "more consumer or identity was", "more consumers or identities were"))
	}
}

func consumerName(c *adminv1.AgentConsumer) string {
	if c.GetWorkloadApi() {
		return "the workload (" + c.GetName() + ")"
	}
	return "the proxy (" + c.GetName() + ")"
}

// checkConsumer compares one connected proxy or workload with its agent. current reports whether a certificate is one
// of the agent's present SVIDs. generation is that of the agent's bundle.
func (d *diagnosis) checkConsumer(c *adminv1.AgentConsumer, current func(*certificate) bool, generation uint64) {
	who := consumerName(c)
	svids := c.GetSvids()
	for _, x := range c.GetRejections() {
		if c.GetWorkloadApi() { // only a writer of files reports failures there
			d.add("program", Problem, "correct the program's configuration or its reload; rotations wait for it",
				"%s could not put its SVID to use: %s", who, x.GetMessage())
			continue
		}
		d.add("proxy", Problem, "correct what the message names; rotations wait for this proxy",
			"%s rejected %s: %s", who, x.GetResource(), x.GetMessage())
	}
	if names := c.GetUnknownNames(); len(names) > 0 {
		d.behind("proxy", "correct the secret's name in the proxy's config",
			"%s requests %s, which does not exist for it", who, strings.Join(names, ", "))
	}
	unacked := slices.IndexFunc(svids, func(s *certificate) bool { return current(s) && !s.GetAcknowledged() })
	held := slices.IndexFunc(svids, current)
	switch {
	case len(c.GetRejections()) > 0: // reported above
	case unacked >= 0:
		d.behind("proxy", fixProxyLog, "%s has not acknowledged %s", who, d.describe(svids[unacked]))
	case held < 0 && len(svids) > 0:
		d.behind("proxy", fixProxyLog+"; a new SVID is withheld until its root is acknowledged",
			"%s still has %s, not the agent's SVID", who, d.describe(svids[len(svids)-1]))
	case c.GetHasRoots() && c.GetBundleGeneration() < generation:
		d.behind("proxy", fixProxyLog, "%s has acknowledged bundle generation %d, but the agent has %d", who,
			c.GetBundleGeneration(), generation)
	case held < 0:
		d.connected-- // there is no SVID to agree on
		d.add("proxy", Note, "", "%s is connected, but has not been sent an SVID", who)
	case !c.GetHasRoots():
		d.add("proxy", Unknown, "let it get its validation context from the agent, so that rotations can track it",
			"%s has the agent's SVID, but gets its roots elsewhere", who)
	default:
		verb := "has acknowledged"
		older := ""
		if c.GetWorkloadApi() {
			verb = "was sent"
		}
		if i := slices.IndexFunc(svids, func(s *certificate) bool { return !current(s) }); i >= 0 {
			older = fmt.Sprintf("; under another name it may still use %s", d.describe(svids[i]))
		}
		d.add("proxy", OK, "", "%s %s SVID %x and bundle generation %d%s", who, verb, svids[held].GetSerial(),
			c.GetBundleGeneration(), older)
	}
}

// checkPrograms reports the failures that the agent has seen, and the rotation that waits for the workload.
func (d *diagnosis) checkPrograms() {
	seen := map[string]bool{} // several replicas may list one consumer
	for _, a := range d.Answers {
		for _, failure := range a.GetProgramFailures() {
			switch {
			case seen[failure]:
			case strings.HasPrefix(failure, syncwire.TheAgent+" "):
				d.add("agent", Problem, "free or repair the disk, or correct the named file", "%s", failure)
			case strings.Contains(failure, syncwire.LacksSVID) && a.Workloads != nil: // checkWorkloads reports it
			case strings.Contains(failure, syncwire.LacksSVID):
				d.add("delivery", Problem, "fix the stated cause; restart a program that hangs", "%s", failure)
			default:
				d.add("program", Problem, "correct the program's configuration or its reload", "%s", failure)
			}
			seen[failure] = true
		}
		for _, assurance := range a.GetAssurances() {
			d.add("program", Note, "", "%s", assurance)
		}
		for _, reason := range a.GetHolds() {
			status := Note
			if (statusrecord.Laggard{Why: reason}).Cause() == wait.NeedsAction {
				status = Problem
			}
			if !seen[reason] {
				d.add("rotation", status, "`chancery rotate status` shows everything that it waits for",
					"%s, waits for %s", a.GetRotation(), reason)
			}
			seen[reason] = true
		}
	}
}
