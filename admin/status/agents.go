package status

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file joins the replicas' surveys of agents. An agent's key identifies it across replicas; that of a sidecar is
// "pod " and its pod in hex. A problem is unsettled while it may still be part of a normal start. It is then reported
// as unknown, not as a finding.

const (
	// minRejections ignores an agent that rejects the server once and then fetches the new roots.
	minRejections = 3
	// recoveredAfter is how long a host with a connected agent must have stopped rejecting the server.
	recoveredAfter = 10 * time.Second
	// maxNamed limits the agents that one line names.
	maxNamed = 5
)

// FetchAgents returns a server's survey of its agents.
func FetchAgents(
	ctx context.Context, conn grpc.ClientConnInterface, q *adminv1.SurveyAgentsRequest, options ...grpc.CallOption,
) (*adminv1.SurveyAgentsResponse, error) {
	return adminv1.NewFleetClient(conn).SurveyAgents(ctx, q, options...)
}

// AgentSummary counts the agents of the replicas that answered, each agent once.
type AgentSummary struct {
	Connected int  `json:"connected"`
	UpToDate  int  `json:"upToDate"` // have the latest roots and CRLs
	Failing   int  `json:"failing"`  // cannot get an SVID, or reject the roots
	Complete  bool `json:"complete"` // every replica reported its agents

	Nodes          int `json:"nodes"` // that have pods, in clusters with node agents
	NodesConnected int `json:"nodesConnected"`
}

// assessAgents counts and judges the agents.
func (in *Installation) assessAgents(answers []*Answer) {
	sum := &in.Agents
	sum.Complete = len(answers) == len(in.Replicas)
	// An agent that is moving can have a stream at two replicas, while agents with one key at one replica are distinct.
	// So for each key, the longest list of any replica is kept.
	connected := map[string][]*adminv1.SurveyedAgent{}
	for _, a := range answers {
		if a.Agents == nil {
			sum.Complete = false
			in.unknown("the health of the agents of replica %s: %v", a.Name(), a.AgentsErr)
			if c := a.State.CRLs; c != nil {
				sum.Connected += int(c.Agents)
				sum.UpToDate += int(c.Acknowledged)
			}
		}
		own := map[string][]*adminv1.SurveyedAgent{}
		for _, x := range a.Agents.GetAgents() {
			own[x.GetKey()] = append(own[x.GetKey()], x)
		}
		for key, list := range own {
			if len(list) > len(connected[key]) {
				connected[key] = list
			}
		}
	}
	agents := slices.Concat(slices.Collect(maps.Values(connected))...)
	in.Roster = newRoster(answers, agents)
	in.judgeConnected(agents)
	in.countReleases(agents)
	rejected := in.judgeHandshakes(answers, agents)
	in.findMissing(answers, connected, rejected)
	in.judgeMissing(in.Roster.Missing)
	in.judgeAbsent(answers)
	unreached := func(a *Answer) bool { return a.Agents.GetUnreached() }
	if sum.Complete && sum.Connected == 0 && slices.ContainsFunc(answers, unreached) {
		in.unknown("whether agents can reach the servers: none has connected since the last start, although there " +
			"may have been some before; run `chancery doctor` on an agent's host")
	}
}

// judgeAbsent names the agents that may be missing a revocation, because no replica has their stream. They may just as
// well be switched off, so that is not a finding.
func (in *Installation) judgeAbsent(answers []*Answer) {
	seen := map[string]bool{}
	var absent []string
	for _, a := range answers {
		for _, x := range a.Agents.GetAbsent() {
			if key := x.GetKey(); !seen[key] && !in.Roster.connected[key] && !in.Roster.Refuses(key) {
				seen[key] = true
				absent = append(absent, x.GetName())
			}
		}
	}
	if len(absent) > 0 && in.Agents.Complete {
		in.unknown("whether the workloads of absent agents have the latest revocations and keys; they may hold valid "+
			"SVIDs, but no replica is connected to: %s", some(absent))
	}
}

// judgeConnected counts the connected agents. It reports those that cannot get or renew an SVID, reject the roots, or
// have findings of their own.
func (in *Installation) judgeConnected(agents []*adminv1.SurveyedAgent) {
	var without, overdue, rejecting, unsettled []string
	for _, a := range agents {
		in.Agents.Connected++
		if !a.GetPending() && a.GetRejection() == "" {
			in.Agents.UpToDate++
		}
		// A failure that a pod's own annotation causes is reported by judgeAnnotations.
		fails := a.GetFailure() != "" && !slices.Contains(a.GetMisannotated(), a.GetFailure())
		lasts := a.GetRejectingFor().AsDuration() >= health.Grace("agent.rejects-ca")
		rejects := a.GetRejection() != "" && (fails || lasts)
		if rejects || fails {
			in.Agents.Failing++
		}
		if rejects {
			rejecting = append(rejecting, a.GetName()+": "+a.GetRejection())
		} else if a.GetRejection() != "" {
			unsettled = append(unsettled, a.GetName()+": it has not accepted the roots: "+a.GetRejection())
		}
		switch {
		case a.GetWithoutSvid():
			without = append(without, a.GetName()+": "+a.GetFailure())
		case fails:
			overdue = append(overdue, a.GetName()+": "+a.GetFailure())
		case a.GetUnknown() != "":
			unsettled = append(unsettled, a.GetName()+": "+a.GetUnknown())
		}
	}
	in.found("agent.failing", health.Critical, without, "agent", "cannot give every workload a valid SVID")
	in.found("agent.failing", health.Warning, overdue, "agent", "cannot renew")
	in.found("agent.rejects-ca", health.Warning, rejecting, "agent", "rejected the roots and CRLs")
	if len(unsettled) > 0 {
		in.unknown("the health of %s: %s", count(unsettled, "agent"), some(unsettled))
	}
	in.Findings = slices.Concat(in.Findings, judgeClaims(agents), judgeAnnotations(agents))
}

// judgeHandshakes reports the hosts that keep rejecting the server's certificate, and whether there are any. It is only
// a warning, because they are not authenticated.
func (in *Installation) judgeHandshakes(answers []*Answer, agents []*adminv1.SurveyedAgent) bool {
	hasAgent := collect.Set(agents, (*adminv1.SurveyedAgent).GetHost)
	counts := map[string]uint64{}
	for _, a := range answers {
		for _, r := range a.Agents.GetRejecting() {
			if !hasAgent[r.GetHost()] || r.GetSinceLast().AsDuration() < recoveredAfter {
				counts[r.GetHost()] += r.GetCount()
			}
		}
	}
	var hosts []string
	for host, n := range counts {
		if n >= minRejections {
			hosts = append(hosts, fmt.Sprintf("%s, %d times", host, n))
		}
	}
	in.found("agent.rejects-ca", health.Warning, hosts, "host", "rejected the server's certificate")
	return len(hosts) > 0
}

// findMissing enters in the roster the expected agents that are connected to no replica. rejected is set if some host
// keeps rejecting the server's certificate. A missing node agent is then not assumed to be starting.
func (in *Installation) findMissing(answers []*Answer, connected map[string][]*adminv1.SurveyedAgent, rejected bool) {
	expected := map[string]*adminv1.ExpectedAgent{}
	absence := map[string]time.Duration{}
	informed := map[string]bool{} // the absence comes from a replica that has not just started
	unsynced := map[string]int{}
	surveys := 0
	for _, a := range answers {
		if a.Agents != nil {
			surveys++
		}
		for _, cluster := range a.Agents.GetUnsyncedClusters() {
			unsynced[cluster]++
		}
		for _, e := range a.Agents.GetExpected() {
			// The shortest absence counts. A replica that has just started has not seen any for long, so it counts
			// only if no other knows the agent; otherwise a crash loop would hide every missing agent.
			key := e.GetKey()
			d := e.GetAbsentFor().AsDuration()
			if expected[key] == nil || (!a.State.Starting() && (d < absence[key] || !informed[key])) {
				expected[key] = e
				absence[key] = d
				informed[key] = !a.State.Starting()
			}
		}
	}
	for _, cluster := range slices.Sorted(maps.Keys(unsynced)) {
		if unsynced[cluster] == surveys {
			in.Roster.UnsyncedClusters = append(in.Roster.UnsyncedClusters, cluster)
			in.unknown("the nodes of cluster %s, whose pod watch is not synced", cluster)
		}
	}
	for key, e := range expected {
		grace := health.Grace("agent.disconnected")
		if e.GetNode() {
			in.Agents.Nodes++
			grace = health.Grace("node.no-agent")
		}
		switch {
		case connected[key] == nil:
			// The other replicas cannot know for how long a returning agent was connected to the restarted one.
			settled := absence[key] >= grace && !in.Roster.returning[shortKey(key)]
			in.Roster.Missing = append(in.Roster.Missing, MissingAgent{e, settled || (rejected && e.GetAgentPod() != "")})
		case e.GetNode():
			in.Agents.NodesConnected++
		}
	}
}

// judgeMissing reports the nodes and pods whose agent is connected to no replica.
func (in *Installation) judgeMissing(missing []MissingAgent) {
	var broken, withoutAgentPod, sidecars, unsettled []string
	for _, e := range missing {
		switch {
		case in.Roster.Refuses(e.GetKey()): // the finding agent.unsupported names it
		case !in.Agents.Complete, !e.settled: // it may be at a replica that did not report, or be starting
			unsettled = append(unsettled, e.GetName())
		case e.GetAgentPod() != "":
			broken = append(broken, fmt.Sprintf("%s (agent pod %s)", e.GetName(), e.GetAgentPod()))
		case e.GetNode():
			withoutAgentPod = append(withoutAgentPod, e.GetName())
		default:
			sidecars = append(sidecars, e.GetName())
		}
	}
	in.found("node.no-agent", health.Critical, broken, "node",
		"cannot give new pods an identity, or proxies new endpoints, because the agent is connected to no replica")
	in.found("node.no-agent", health.Warning, withoutAgentPod, "node", "with pods but no agent pod")
	in.found("agent.disconnected", health.Warning, sidecars, "running pod", "lost the connection to all replicas")
	if len(unsettled) > 0 && in.Agents.Complete {
		in.unknown("%s not connected yet, and may be starting: %s", count(unsettled, "agent"), some(unsettled))
	} else if len(unsettled) > 0 {
		in.unknown("%s not seen at the replicas that reported theirs: %s", count(unsettled, "agent"), some(unsettled))
	}
}

// found adds a finding about the things in a list, unless it is empty.
func (in *Installation) found(id string, s health.Severity, list []string, noun, predicate string) {
	if len(list) > 0 {
		in.Findings = append(in.Findings, health.Found(id, s, count(list, noun), "%s: %s", predicate, some(list)))
	}
}

// count returns the length of a list with a noun, such as "2 nodes".
func count(list []string, noun string) string { return text.Count(len(list), noun) }

// some sorts a list and joins its first entries.
func some(list []string) string {
	slices.Sort(list)
	return strings.Join(text.First(list, maxNamed), "; ")
}
