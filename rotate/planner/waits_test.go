package planner

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
)

func TestEstimatesCoverFixedWaits(t *testing.T) {
	const day = 24 * time.Hour
	since := time.Now()
	dead := &document.Document{Logs: []document.LogState{{ID: 1, Replica: "a"}, {ID: 2, Replica: "b", DeclaredDead: &since}}}
	stragglers := phases.StragglersUntil(dead, phases.Evidence{LeafTTL: day}, since)
	if d := stragglers.Sub(since); d < day || d > day+time.Minute {
		t.Fatalf("a replica without a status record holds up a rotation for %v", d)
	}
	later := since.Add(day)
	for name, c := range map[string]struct {
		gate phases.Gate
		lost time.Time
		want time.Duration
	}{
		"a dead replica":     {gate: phases.Gate{Name: phases.GateStragglers, Until: later}, want: day},
		"lost consumers":     {phases.Gate{Name: phases.GateConsumers, Until: later}, later, day},
		"a lagging consumer": {gate: phases.Gate{Name: phases.GateConsumers, Until: later}, want: time.Hour},
		"a passed gate":      {gate: phases.Gate{Name: phases.GateWait, Until: later, Passed: true}, want: time.Hour},
	} {
		planned := []PlannedPhase{
			{Phase: document.PhaseDistribute, Most: time.Hour}, {Phase: document.PhaseReissue, Most: time.Hour},
		}
		extendPhase(planned, document.PhaseDistribute, since, fixedWait([]phases.Gate{c.gate}, c.lost))
		if planned[0].Most != c.want || planned[1].Most != time.Hour {
			t.Errorf("%s: %+v", name, planned)
		}
	}
}

func TestCompromiseAfterALostStoreSaysHowLongItWaits(t *testing.T) {
	now := time.Now()
	doc := &document.Document{Logs: []document.LogState{{Replica: "a"}}}
	records := fixedRecords{{Replica: "a", Seen: now, Evidence: statusrecord.Evidence{Lost: now.Add(24 * time.Hour)}}}
	pl := New(&Config{StatusRecords: records})
	q := Request{Kind: document.KindRoot, Reason: document.ReasonCompromised}
	if waits := pl.Prospects.replicaWaits(doc, q, now); len(waits) != 1 || !strings.Contains(waits[0].Why, "--deadline") {
		t.Errorf("the plan's waits: %v", waits)
	}
	records[0].Evidence.Clients = statusrecord.NoClients
	limit := now.Add(phases.AbsentWait + phases.AbsentMargin)
	if waits := pl.Prospects.replicaWaits(doc, q, now); len(waits) != 1 || !waits[0].Until.Equal(limit) {
		t.Errorf("if only agents are unknown: %v", waits)
	}
	q.Deadline = time.Minute
	if waits := pl.Prospects.replicaWaits(doc, q, now); len(waits) > 0 {
		t.Errorf("with a deadline: %v", waits)
	}
	phases := []PlannedPhase{{Phase: document.PhasePrepare}, {Phase: document.PhaseDistribute, Most: time.Hour}}
	extendPrepare(phases, &document.Rotation{Reason: q.Reason, Phase: document.PhasePrepare, Since: now}, pl.lifetimes.lostUntil())
	if phases[0].Most == 0 || phases[1].Most != 24*time.Hour {
		t.Errorf("the estimates at the start: %+v", phases)
	}
}

func TestReplicasThatARecoveryRetiredHoldNoGate(t *testing.T) {
	recovered := time.Now()
	later := recovered.Add(time.Minute)
	for name, c := range map[string]struct {
		dead  document.LogState
		holds bool
	}{
		"retired":                        {document.LogState{Key: "stolen", DeclaredDead: &recovered}, false},
		"retired, without a log":         {document.LogState{DeclaredDead: &recovered}, false},
		"forgotten later":                {document.LogState{Key: "new", DeclaredDead: &later}, true},
		"forgotten later, without a log": {document.LogState{DeclaredDead: &later}, true},
		"forgotten by a slow clock":      {document.LogState{Key: "new", DeclaredDead: &recovered}, true},
	} {
		d := &document.Document{
			Logs: []document.LogState{{ID: 1, Replica: "a"}, c.dead},
			Domains: map[string]*document.DomainState{
				"example.org": {Recovered: &document.Recovered{Time: recovered, Logs: []string{"stolen"}}},
			},
		}
		if until := phases.StragglersUntil(d, phases.Evidence{LeafTTL: time.Hour}, later); until.IsZero() == c.holds {
			t.Errorf("%s: it holds a rotation until %v", name, until)
		}
	}
}

type fixedRecords []statusrecord.Record

func (r fixedRecords) All() []statusrecord.Record { return r }

func (fixedRecords) Changed() <-chan struct{} { return nil }
