package health

import (
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/retention/usage"
)

func TestCapacityFindings(t *testing.T) {
	s := caWith(t, RenewedByServer)
	s.Capacity = []Capacity{
		{Name: "agents", Used: 13_999, Limit: 20_000}, {Name: "consumers", Used: 210_000, Limit: 300_000},
		{Name: "log_bytes", Used: 19 << 20, Limit: 20 << 20},
	}
	s.AgentCapacity = []Capacity{{Name: "agent_pods", Used: 800, Limit: 1000, Agent: "a", Agents: 3}}
	var got []string
	for _, f := range Judge(s) {
		got = append(got, string(f.Severity)+" "+f.Subject+" "+f.Problem)
	}
	want := []string{
		"critical limit log_bytes is 95% used (19 of 20 MiB)", "warning limit consumers is 70% used (210000 of 300000)",
		"warning limit agent_pods is 80% used (800 of 1000) at agent a; 3 agents are near it",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLogsThatDoNotFit(t *testing.T) {
	s := caWith(t, RenewedByServer)
	s.Storage = &usage.Status{Disks: []usage.Disk{
		{Pruned: new(s.Time.Add(-25 * time.Hour))}, {Pruned: new(s.Time.Add(-time.Hour))}, {Exhausted: true},
	}}
	got := judged(t, s)
	want := []string{"warning logs.pruned-early", "warning disk.low"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
