package status

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

func TestARefusedAgentIsNeitherStartingNorMissing(t *testing.T) {
	report := func(change func(a, b *Answer)) string {
		pair := healthyPair()
		pair[0].Agents.Absent = []*adminv1.SurveyedAgent{{Key: "n", Name: "node n", Rejection: "AGENT_UNSUPPORTED"}}
		pair[0].Findings = []health.Finding{{ID: "agent.unsupported"}}
		for _, a := range pair {
			a.Workloads = &WorkloadsAnswer{Survey: new(adminv1.WorkloadSurvey)}
		}
		change(pair[0], pair[1])
		r := Assess(pair, nil).Report(pair)
		got := fmt.Sprint(r.Unknown)
		for _, f := range r.Findings {
			got += " " + f.ID
		}
		return got
	}
	for name, change := range map[string]func(a, b *Answer){
		"for long": func(_, b *Answer) { b.Agents.Agents = nil },
		"since a moment": func(a, b *Answer) {
			b.Agents.Agents = nil
			a.Agents.Expected[0].AbsentFor = durationpb.New(0)
		},
		"on a machine": func(a, b *Answer) {
			a.Agents.Absent[0].Key = "machine vm"
			a.Agents.Machines = &adminv1.MachineSurvey{Enrolled: 1, Unconnected: []*adminv1.UnconnectedMachine{{Name: "vm"}}}
			b.Agents.Machines = a.Agents.Machines
		},
		"beside a current one": func(a, b *Answer) { a.Agents.Agents = b.Agents.Agents },
	} {
		if got := report(change); got != "[] agent.unsupported" {
			t.Errorf("refused %s: %s", name, got)
		}
	}
	if got := report(func(_, _ *Answer) {}); !strings.HasSuffix(got, "has since admitted node n]") {
		t.Errorf("upgraded, and connected to the other replica: %s", got)
	}
}
