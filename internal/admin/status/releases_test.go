package status

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/api/fleetv1"
)

func TestReleasesAreCounted(t *testing.T) {
	pair := healthyPair()
	older, err := StateOf(new(chanceryv1.GetStatusResponse))
	if err != nil {
		t.Fatal(err)
	}
	pair[0].State.Release = "0.8.0"
	pair[1].State.Release = older.Release
	pair[0].Agents.Agents = []*fleetv1.SurveyedAgent{
		{Key: "x", Release: "0.8.0"}, {Key: "y", Release: "0.8.0"}, {Key: "z", Release: "older"},
	}
	expect := func(answers []*Answer, servers, agents string) {
		t.Helper()
		if r := Assess(answers, nil).Releases; r.Servers.String() != servers || r.Agents.String() != agents {
			t.Errorf("servers %s; agents %s", r.Servers, r.Agents)
		}
	}
	expect(pair, "0.8.0 (1), older (1)", "0.8.0 (2), older (1), unknown (1)")
	expect(pair[:1], "0.8.0 (1), unknown (1)", "0.8.0 (2), older (1)")
	pair[1].Agents = nil
	pair[1].State.CRLs = &checkup.CRLs{Agents: 7}
	expect(pair, "0.8.0 (1), older (1)", "unknown (7), 0.8.0 (2), older (1)")

	for i := range 100 {
		made := &fleetv1.SurveyedAgent{Key: fmt.Sprint(i), Release: fmt.Sprint("1.", i)}
		pair[0].Agents.Agents = append(pair[0].Agents.Agents, made)
	}
	got := Assess(pair[:1], nil).Releases.Agents
	if len(got) != maxReleases+2 || got["0.8.0"] != 2 || got["older"] != 1 || got["other"] != 100-(maxReleases-1) {
		t.Error(map[string]int(got))
	}
}
