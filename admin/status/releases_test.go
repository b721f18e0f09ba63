package status

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
)

func TestReleasesAreCounted(t *testing.T) {
	pair := healthyPair()
	pair[0].State.Release = "0.9.0"
	pair[1].State.Release = "devel"
	pair[0].Agents.Agents = []*adminv1.SurveyedAgent{
		{Key: "x", Release: "0.9.0"}, {Key: "y", Release: "0.9.0"}, {Key: "z", Release: "devel"},
	}
	expect := func(answers []*Answer, servers, agents string) {
		t.Helper()
		if r := Assess(answers, nil).Releases; r.Servers.String() != servers || r.Agents.String() != agents {
			t.Errorf("servers %s; agents %s", r.Servers, r.Agents)
		}
	}
	expect(pair, "0.9.0 (1), devel (1)", "0.9.0 (2), devel (1), unknown (1)")
	expect(pair[:1], "0.9.0 (1), unknown (1)", "0.9.0 (2), devel (1)")
	pair[1].Agents = nil
	pair[1].State.CRLs = &health.CRLs{Agents: 7}
	expect(pair, "0.9.0 (1), devel (1)", "unknown (7), 0.9.0 (2), devel (1)")

	for i := range 100 {
		made := &adminv1.SurveyedAgent{Key: fmt.Sprint(i), Release: fmt.Sprint("1.", i)}
		pair[0].Agents.Agents = append(pair[0].Agents.Agents, made)
	}
	got := Assess(pair[:1], nil).Releases.Agents
	if len(got) != maxReleases+1 || got["0.9.0"] != 2 || got["other"] != 101-(maxReleases-1) {
		t.Error(map[string]int(got))
	}
}

func TestAChangedConfigIsExcusedOnlyWhileAReplicaAwaitsItsUpgrade(t *testing.T) {
	own := process.Release()
	for releases, want := range map[[2]string]int{{"0.9.0", own}: 0, {"0.9.0", "0.9.0"}: 1, {own, "0.9.0"}: 1} {
		pair := healthyPair()
		pair[0].State.Release = releases[0]
		pair[1].State.Release = releases[1]
		pair[0].Findings = health.Warn("config.unapplied", "the config file", "has changes", "mesh")
		if Assess(pair, nil).excuseUpgrade(pair); len(pair[0].Findings) != want {
			t.Errorf("with the releases %q, the findings are %v", releases, pair[0].Findings)
		}
	}
}
