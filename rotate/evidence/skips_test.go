package evidence_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/rotate/evidence"
)

func lags(name string, exited bool) *chanceryv1.ReportedConsumer {
	return &chanceryv1.ReportedConsumer{
		Id: name, Name: name, Generation: 1, Issuers: [][]byte{unhex(oldIssuer)}, Exited: exited, Connected: !exited,
	}
}

// followed is the report of an agent that has followed a rotation without these consumers.
func followed(all ...*chanceryv1.ReportedConsumer) *chanceryv1.ConsumersState {
	m := reportOf(testAgent{number: 1, generation: 1}, oldIssuer, newIssuer)
	m.OwnGeneration = new(uint64(2))
	m.Held[1].Own = new(chanceryv1.OwnSVIDs)
	m.Details = all
	return m
}

func TestSkippingExitedProgramsSkipsNobodyElse(t *testing.T) {
	type report = *chanceryv1.ConsumersState
	for name, c := range map[string]struct {
		change func(report)
		behind int
	}{
		"only exited":     {func(report) {}, 0},
		"running program": {func(m report) { m.Details = append(m.Details, lags("envoy", false)) }, 1},
		"no own state":    {func(m report) { m.OwnGeneration = nil }, 1},
		"omitted":         {func(m report) { m.Omitted = 1 }, 1},
		"not kept by name": {func(m report) {
			m.Details = append(slices.Repeat(m.Details, 5), lags("envoy", false))
		}, 1},
		"the agent itself": {func(m report) {
			m.OwnGeneration = new(uint64(1))
			m.Held[0].Own = new(chanceryv1.OwnSVIDs)
		}, 1},
	} {
		for _, goal := range []document.Goal{trustNewBundle, leaveOldIssuer} {
			withReplicas(t, func(w *replicaSet) {
				r := w.start("a")
				m := followed(lags("job", true))
				c.change(m)
				r.report(r.openAgent(1), m)
				r.SetSkips([]wait.Skip{wait.Exited})
				r.acknowledge(5, goal)
				sleep(15 * time.Second)
				r.expect(name, consumerCounts{behind: c.behind, settled: 0})
				r.SetSkips(nil)
				r.acknowledge(9, goal)
				sleep(15 * time.Second)
				r.expect(name+", in the next rotation", consumerCounts{behind: 1, settled: 0})
			})
		}
	}
}

func TestEachOfferedSkipEndsOneWait(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.report(r.openAgent(1), followed(lags("envoy", false), lags("nginx", false), lags("job", true)))
		r.Recorder.ToClient(pod(2), leaf(oldIssuer, 1, time.Hour))
		for i, o := range []evidence.Origin{
			{Machine: "vm1"}, {Machine: "vm2"}, {Cluster: "east", Node: "x", NodeAgent: true},
			{Cluster: "west", Node: "x", NodeAgent: true}, {Cluster: "a; b", Node: "x", NodeAgent: true},
		} {
			r.Recorder.ToAgentFrom(identityOf(i+3), agentID(i+3), nil, o, leaf(oldIssuer, 1, time.Hour))
		}
		r.acknowledge(5, trustNewBundle)
		var skips []wait.Skip
		for left := 9; left > 0; left-- {
			all, _ := r.Lagging.Laggards(time.Now(), 100)
			if len(all) != left || !all[0].Course().Skip.Valid() {
				t.Fatalf("after %q, want %d waits with commands: %v", skips, left, all)
			}
			skips = append(skips, all[0].Course().Skip)
			r.SetSkips(skips)
		}
		sleep(25 * time.Second)
		r.expect("all are skipped", consumerCounts{behind: 0, settled: 0})
	})
}

func TestAnAgentThatReconnectsIsNotForeseenToExpire(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		s := r.openAgent(1)
		r.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
		r.acknowledge(5, trustNewBundle)
		s.Close()
		for _, want := range []string{wait.ByAgent, wait.ByExpiry} {
			sleep(2 * time.Second)
			later, _ := r.Lagging.Foresee(time.Now(), 100, true)
			now, _ := r.Lagging.Laggards(time.Now(), 100)
			if len(later) != 1 || len(now) != 1 || later[0].Course().Ends != want || now[0].Course().Ends != want {
				t.Errorf("the plan waits for %v, and the phase for %v; want both to end by %s", later, now, want)
			}
		}
	})
}

func TestOnlyLastingStatesAreForeseen(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		m := followed(lags("arriving", false), lags("leaving", false), lags("failing", false), lags("job", true))
		for i, d := range m.Details {
			d.Why = "lacks the roots"
			d.Recent = i < 2
		}
		m.Details[1].Connected = false
		m.Programs = []*chanceryv1.ReportedProgram{{Name: "failing", Failure: "reload", Stuck: true}}
		r.report(r.openAgent(1), m)
		courses := func(all []evidence.Laggard) (out []string) {
			for _, l := range all {
				out = append(out, l.Process+"="+l.Course().Ends)
			}
			return out
		}
		later, whole := r.Lagging.Foresee(time.Now(), 100, true)
		if got := courses(later); !whole || !slices.Equal(got, []string{"=agent", "failing=", "job=expiry"}) {
			t.Errorf("a plan waits for %q", got)
		}
		r.acknowledge(5, trustNewBundle)
		now, _ := r.Lagging.Laggards(time.Now(), 100)
		if got := courses(now); !slices.Equal(got, []string{"arriving=at once", "failing=", "leaving=at once", "job=expiry"}) {
			t.Errorf("the phase waits for %q", got)
		}
	})
}

// wrote is a directory whose writer has left.
func wrote(name, path string) *chanceryv1.ReportedConsumer {
	c := lags(name, false)
	c.Connected = false
	c.Workload = "chancery as " + path
	return c
}

func TestSkippingAnIdentitySkipsOnlyItsDisconnectedConsumers(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*chanceryv1.ReportedConsumer)
		behind int
	}{
		"disconnected":      {func(*chanceryv1.ReportedConsumer) {}, 0},
		"exited":            {func(c *chanceryv1.ReportedConsumer) { c.Exited = true }, 0},
		"connected":         {func(c *chanceryv1.ReportedConsumer) { c.Connected = true }, 1},
		"may reconnect":     {func(c *chanceryv1.ReportedConsumer) { c.Recent = true }, 1},
		"longer path":       {func(c *chanceryv1.ReportedConsumer) { c.Workload += "/2" }, 1},
		"unknown identity":  {func(c *chanceryv1.ReportedConsumer) { c.Workload = "" }, 1},
		"a misleading name": {func(c *chanceryv1.ReportedConsumer) { c.Workload = "x as /job as /web" }, 1},
	} {
		for _, goal := range []document.Goal{trustNewBundle, leaveOldIssuer} {
			withReplicas(t, func(w *replicaSet) {
				r := w.start("a")
				m := followed(wrote("first", "/job"), wrote("second", "/job"))
				c.change(m.Details[1])
				r.report(r.openAgent(1), m)
				r.SetSkips([]wait.Skip{wait.Identity("/job")})
				r.acknowledge(5, goal)
				sleep(15 * time.Second)
				r.expect(name, consumerCounts{behind: c.behind, settled: 0})
			})
		}
	}
}

func TestAnIdentityIsOfferedOnlyForSeveralConsumers(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.report(r.openAgent(1), followed(wrote("a", "/job"), wrote("b", "/job"), wrote("c", "/web")))
		r.acknowledge(5, trustNewBundle)
		all, _ := r.Lagging.Laggards(time.Now(), 100)
		if len(all) != 3 || all[0].Course().Skip != "id /job" || strings.HasPrefix(string(all[2].Course().Skip), "id ") {
			t.Errorf("got %v", all)
		}
	})
}

func TestAProxyWithOneDomainsRootsGetsNoSkipInAMigration(t *testing.T) {
	for _, migrating := range []bool{false, true} {
		withReplicas(t, func(w *replicaSet) {
			r := w.start("a")
			m := followed(lags("by name", false), lags("ROOTCA", false))
			m.Details[0].OneDomain = true
			m.Details[0].Narrowed = migrating
			r.report(r.openAgent(1), m)
			if all := r.Programs.OneDomain(10); len(all) != 1 || all[0].Process != "by name" {
				t.Errorf("a plan names %v", all)
			}
			r.acknowledge(5, trustNewBundle)
			all, _ := r.Lagging.Laggards(time.Now(), 100)
			for _, l := range all {
				isCertain := migrating && l.Process == "by name"
				if c := l.Course(); c.Skip.Valid() == isCertain || (c.Remedy != "") != isCertain {
					t.Errorf("migrating %t: %v has %+v", migrating, l, c)
				}
			}
		})
	}
}

func TestAConsumerIsDueFromItsAgentsRenewal(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		s := r.openAgent(1)
		before := followed(lags("nginx", false))
		before.Held[0].Own = new(chanceryv1.OwnSVIDs)
		r.report(s, before)
		r.acknowledge(5, leaveOldIssuer)
		sleep(10 * time.Minute)
		renewed := time.Now()
		for range 2 { // a later report does not move that time
			r.report(s, followed(lags("nginx", false)))
			all, _ := r.Lagging.Laggards(time.Now(), 100)
			if len(all) != 1 || !slices.EqualFunc(all[0].Course().Renewals, []time.Time{renewed}, time.Time.Equal) {
				t.Fatalf("got %v, which renews at %v; want %v", all, all[0].Course().Renewals, renewed)
			}
			sleep(time.Minute)
		}
	})
}
