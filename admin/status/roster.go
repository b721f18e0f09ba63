package status

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// shortPodKey is the length to which a survey cuts a pod's key in its lists of absent and returning agents.
const shortPodKey = len("pod ") + 16

// shortKey returns the form of an agent's key that every list of a survey has.
func shortKey(key string) string {
	if strings.HasPrefix(key, "pod ") {
		return key[:min(len(key), shortPodKey)]
	}
	return key
}

// Roster lists the agents of all replicas that answered, each once.
type Roster struct {
	Connected []*adminv1.SurveyedAgent
	Missing   []MissingAgent
	// UnsyncedClusters have no synced pod watch at any replica, so Missing lacks their nodes.
	UnsyncedClusters []string

	// These sets have short keys.
	connected map[string]bool
	returning map[string]bool // a replica that has just restarted has served them before
	refused   map[string]bool // a replica refuses them as too old
}

// MissingAgent is an expected agent that is connected to none of the replicas that answered.
type MissingAgent struct {
	*adminv1.ExpectedAgent
	settled bool // it has had its time to connect
}

func newRoster(answers []*Answer, connected []*adminv1.SurveyedAgent) Roster {
	var returning, refused []*adminv1.SurveyedAgent
	for _, a := range answers {
		returning = append(returning, a.Agents.GetReturning()...)
		refused = append(refused, refusedBy(a)...)
	}
	return Roster{
		Connected: connected, connected: shortKeys(connected), returning: shortKeys(returning),
		refused: shortKeys(refused),
	}
}

func shortKeys(agents []*adminv1.SurveyedAgent) map[string]bool {
	return collect.Set(agents, func(a *adminv1.SurveyedAgent) string { return shortKey(a.GetKey()) })
}

// refusedBy returns the agents that a replica refuses as too old. They are the absent ones that have a rejection.
func refusedBy(a *Answer) []*adminv1.SurveyedAgent {
	return collect.Filter(a.Agents.GetAbsent(), func(x *adminv1.SurveyedAgent) bool { return x.GetRejection() != "" })
}

// Refuses reports whether a replica refuses the agent with a key as too old.
func (r Roster) Refuses(key string) bool { return r.refused[shortKey(key)] }

// Reconnecting counts the agents that a replica served before its recent restart, and that no replica has again yet.
func (r Roster) Reconnecting() (n int) {
	for key := range r.returning {
		if !r.connected[key] && !r.refused[key] {
			n++
		}
	}
	return n
}

// JudgeAgents returns the part of the result that concerns some agents of the roster, such as those of one node.
func (in *Installation) JudgeAgents(
	connected []*adminv1.SurveyedAgent, missing []MissingAgent,
) (findings []health.Finding, unknown []string) {
	part := &Installation{Agents: AgentSummary{Complete: in.Agents.Complete}, Roster: in.Roster}
	part.judgeConnected(connected)
	part.judgeMissing(missing)
	return part.Findings, part.Unknown
}

// excuseUpgradedAgents turns a replica's finding agent.unsupported into an unknown if all of its refused agents are
// connected to other replicas. A replica remembers a refusal for some minutes, and cannot see that the agent has been
// upgraded since.
func (in *Installation) excuseUpgradedAgents(answers []*Answer) {
	for _, a := range answers {
		refused := refusedBy(a)
		if len(refused) == 0 {
			continue
		}
		own := shortKeys(a.Agents.GetAgents())
		if slices.ContainsFunc(refused, func(x *adminv1.SurveyedAgent) bool {
			return own[shortKey(x.GetKey())] || !in.Roster.connected[shortKey(x.GetKey())]
		}) {
			continue
		}
		a.Findings = slices.DeleteFunc(a.Findings, func(f health.Finding) bool { return f.ID == "agent.unsupported" })
		in.unknown("whether an old agent still runs: replica %s has refused one, but another replica has since "+
			"admitted %s", a.Name(), some(collect.Map(refused, (*adminv1.SurveyedAgent).GetName)))
	}
}
