package status

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

func claiming(name, id, text string, hurts int64) *adminv1.SurveyedAgent {
	claim := &adminv1.AgentClaim{Id: id, Text: text}
	if hurts > 0 {
		claim.Hurts = &timestamppb.Timestamp{Seconds: hurts}
	}
	return &adminv1.SurveyedAgent{Key: name, Name: name, Claims: []*adminv1.AgentClaim{claim}}
}

func TestEqualClaimsAreGrouped(t *testing.T) {
	pair := healthyPair()
	moving := claiming("pod a/x", "token.ending", "stale", 120)
	pair[0].Agents.Agents = []*adminv1.SurveyedAgent{moving, claiming("pod b/y", "token.ending", "stale", 60)}
	pair[1].Agents.Agents = append(pair[1].Agents.Agents, moving, claiming("machine m", "roots.unusable", "gone", 0))
	var got []string
	for _, f := range Assess(pair, nil).Findings {
		got = append(got, fmt.Sprint(f.Severity, " ", f.ID, " ", f.Subject, " ", f.Problem))
	}
	const want = `warning agent.reported 1 agent reported roots.unusable: "gone" (machine m)
warning agent.reported 2 agents reported token.ending: "stale" (pod b/y, whose requests fail from ` +
		`1970-01-01T00:01:00Z; pod a/x, whose requests fail from 1970-01-01T00:02:00Z)`
	if strings.Join(got, "\n") != want {
		t.Errorf("got %q", got)
	}
}

func TestOneNamespaceCrowdsOutNoOtherAgent(t *testing.T) {
	pair := healthyPair()
	agents := []*adminv1.SurveyedAgent{
		claiming("node z", "token.ending", "stale", 9000), claiming("pod z/web", "token.ending", "stale", 9000),
		claiming("spiffe://td/ns/z2/sa/web at 10.0.0.2", "token.ending", "stale", 9000),
	}
	agents[0].Misannotated = []string{"pod z/web: the value is a/b"}
	for i := range 1000 {
		agents = append(agents, claiming(fmt.Sprint("pod a/", i), "token.ending", fmt.Sprint("text ", i), 1))
		agents[0].Misannotated = append(agents[0].Misannotated, fmt.Sprintf("pod a/%d: the value is %[1]d/", i))
	}
	pair[0].Agents.Agents = agents
	all := Assess(pair, nil).Findings
	if len(all) != 2 || health.Worst(all) != health.Warning {
		t.Fatal(all)
	}
	want := [][]string{{"node z", "pod z/web", "/ns/z2/", "and 998 more"}, {"pod z/web", "and 996 more"}}
	for i, parts := range want {
		for _, part := range parts {
			if !strings.Contains(all[i].Problem, part) || len(all[i].Problem) > 1000 {
				t.Errorf("%q is too long, or lacks %q", all[i].Problem, part)
			}
		}
	}
}
