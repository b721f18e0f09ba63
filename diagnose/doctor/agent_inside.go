package doctor

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/backoff"
)

// serversEvery is about how often a connected agent tries all of its servers. Each try costs a server a handshake.
const serversEvery = time.Hour

// InsideAgent returns the checks that a running agent makes of itself. They cover the files as Examine does, but take
// the agent's health from the agent instead of from its socket.
func InsideAgent(s *agent.Settings) agent.Doctor {
	serversDue := time.Now().Add(backoff.Jitter(serversEvery, 0.2))
	return func(ctx context.Context, h agent.Health) []health.Finding {
		e := newAgentExam(new(*s), true) // a copy, because loading an enrollment changes it
		e.credentialCheck().run(ctx)
		e.checkAgentFiles(ctx)
		e.judgeHealth(h)
		// The servers are tried when that is due, and each time while the agent is disconnected.
		if before := len(e.findings); !h.Connected || !e.now.Before(serversDue) {
			e.checkServer(ctx)
			serversDue = e.now // a finding is checked each time, until it is gone
			if len(e.findings) == before {
				serversDue = e.now.Add(backoff.Jitter(serversEvery, 0.2))
			}
		}
		return e.findings
	}
}

// judgeHealth adds the findings for what a running agent reports about itself.
func (e *agentExam) judgeHealth(h agent.Health) {
	const subject = "the agent"
	if h.Misannotated {
		e.found("pod.annotation", health.Warning, subject, "is refused an SVID because of its pod's annotation")
	} else if h.NotReady != nil {
		e.found("agent.no-identity", health.Critical, subject, "is not ready: %v", h.NotReady)
	}
	e.judgeOutdated(h.Outdated)
	if !h.Connected && h.Outdated[agent.OutdatedAgent] == 0 {
		e.found("agent.disconnected", health.Warning, subject, "is connected to no replica")
	}
	for _, leaf := range h.SVIDs {
		e.findings = append(e.findings, judgeSVID(fmt.Sprint(leaf.URIs), leaf.NotBefore, leaf.NotAfter, e.now)...)
	}
	e.judgeDelivery(h.Failures)
	var limits []health.Capacity
	for _, u := range h.Limits {
		limits = append(limits, health.Capacity{Name: u.Name, Used: u.Used, Limit: u.Limit})
	}
	e.findings = append(e.findings, health.JudgeCapacity(limits)...)
}

// judgeDelivery judges an agent's counts of its own failures.
func (e *agentExam) judgeDelivery(failures map[string]float64) {
	if failures[syncwire.FailedDisk] > 0 {
		e.found("agent.disk", health.Warning, "the agent",
			"cannot store all of its state; check the disk of %s, or run `chancery status` for the file",
			filepath.Dir(e.agent.Consumers))
	}
	if failures[syncwire.Unserved] > 0 {
		e.found("agent.undelivered", health.Critical, "the agent", "has workloads that did not get a valid SVID")
	} else if failures[syncwire.Undelivered] > 0 {
		e.found("agent.undelivered", health.Warning, "the agent", "has workloads that did not get their renewed SVID")
	}
}

// judgeOutdated judges an agent's counts of the parts that are refused as too old.
func (e *agentExam) judgeOutdated(counts map[string]float64) {
	if counts[agent.OutdatedAgent] > 0 {
		e.findings = append(e.findings, health.Found("agent.unsupported", health.Critical, "the agent",
			"is refused by the servers as too old, and gets no new roots, CRLs or policies").
			WithRemedy("Upgrade this agent to the release of the servers (docs/install/upgrades.md)."))
	}
	if counts[agent.OutdatedProxy] > 0 {
		e.found("proxy.outdated", health.Critical, "the agent",
			"refuses to configure proxies that are too old; its log and `chancery status` name them")
	}
}
