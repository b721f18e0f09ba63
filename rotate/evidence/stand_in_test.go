package evidence_test

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// unrecorded is a report of a process of agent 1 that has needed a stand-in.
func unrecorded(generation, number uint64) *chanceryv1.ConsumersState {
	m := reportOf(testAgent{number: 1, generation: generation}, oldIssuer)
	m.StandIn = agentID(99)
	m.Unrecorded = number
	return m
}

func TestD1OnlyRecordingEndsTheWaitForUnrecordedSVIDs(t *testing.T) {
	for _, server := range []string{"runs", "restarts", "crashes"} {
		for _, recorded := range []bool{false, true} {
			dir := t.TempDir()
			withReplicas(t, func(w *replicaSet) {
				r := w.start("a", w.journaled(dir))
				s := r.openAgent(1)
				r.report(s, unrecorded(1, 7))
				waits := 1
				if recorded {
					waits = 0
					r.report(s, unrecorded(1, 0))
					sleep(2 * time.Second)
				}
				s.Close()
				if end := map[string]func(){"restarts": r.stop, "crashes": r.kill}[server]; end != nil {
					end()
					r = w.start("a", w.journaled(dir))
				}
				r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 2})) // the next process
				r.acknowledge(2, trustNewBundle)
				sleep(15 * time.Second)
				if e := r.expect("the server "+server, consumerCounts{behind: waits, settled: 0}); named(e, "unrecorded", "") == recorded {
					t.Errorf("the server %s: %+v", server, e.Sample)
				}
				sleep(62 * time.Minute)
				r.expect("after the expiry", consumerCounts{behind: 0, settled: 0})
			})
		}
	}
}

func TestD1OnlyItsOwnProcessSettlesAStandIn(t *testing.T) {
	for _, process := range []string{"crashed", "unrecorded", "recorded"} {
		withReplicas(t, func(w *replicaSet) {
			a := w.start("a")
			b := w.start("b")
			s := a.openAgent(1)
			a.report(s, unrecorded(1, 7))
			s.Close()
			a.acknowledge(2, trustNewBundle)
			b.acknowledge(2, trustNewBundle)
			sleep(30 * time.Second)
			b.report(b.openAgent(1), map[string]*chanceryv1.ConsumersState{
				"crashed": reportOf(testAgent{number: 1, generation: 2}), "unrecorded": unrecorded(2, 7), "recorded": unrecorded(2, 0),
			}[process])
			sleep(30 * time.Second)
			a.expect(process, consumerCounts{behind: 2, settled: 0})
			b.expect(process, consumerCounts{behind: 0, settled: map[string]int{"crashed": 1, "unrecorded": 2, "recorded": 2}[process]})
		})
	}
}

func TestALateReportReleasesNoStandIn(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		earlier := r.openAgent(1)
		sleep(time.Second)
		r.report(r.openAgent(1), unrecorded(1, 7))
		r.report(earlier, unrecorded(1, 0))
		if _, n := r.Goal(); n != 2 {
			t.Errorf("%d consumers; want the agent and its stand-in", n)
		}
	})
}

func TestAnInvalidStandInIsRefused(t *testing.T) {
	for _, id := range [][]byte{nil, {1}, agentID(1)} {
		m := unrecorded(1, 7)
		m.StandIn = id
		if evidence.Check(m, time.Now()) == nil {
			t.Errorf("%q is accepted", id)
		}
	}
}

func TestAStandInIsOneRow(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		s := r.openAgent(1)
		m := unrecorded(1, 7)
		m.Details = []*chanceryv1.ReportedConsumer{lags("envoy", false), lags("nginx", false)}
		r.report(s, m)
		s.Close()
		r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 2}))
		r.acknowledge(2, trustNewBundle)
		sleep(15 * time.Second)
		all, _ := r.Lagging.Laggards(time.Now(), 100)
		if len(all) != 1 || all[0].Process != "" || !strings.Contains(all[0].Why, "disk") {
			t.Errorf("it waits for %v", all)
		}
	})
}
