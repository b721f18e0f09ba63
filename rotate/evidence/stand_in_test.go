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
	m := state(1, generation, i1)
	m.StandIn = agentID(99)
	m.Unrecorded = number
	return m
}

func TestD1OnlyRecordingEndsTheWaitForUnrecordedSVIDs(t *testing.T) {
	for _, server := range []string{"runs", "restarts", "crashes"} {
		for _, recorded := range []bool{false, true} {
			dir := t.TempDir()
			inWorld(t, func(w *world) {
				r := w.start("a", w.journaled(dir))
				s := r.open(1)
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
				r.report(r.open(1), state(1, 2)) // the next process
				r.acknowledge(2, trustNewBundle)
				sleep(15 * time.Second)
				if e := r.expect("the server "+server, waits, 0); named(e, "unrecorded", "") == recorded {
					t.Errorf("the server %s: %+v", server, e.Sample)
				}
				sleep(62 * time.Minute)
				r.expect("after the expiry", 0, 0)
			})
		}
	}
}

func TestD1OnlyItsOwnProcessSettlesAStandIn(t *testing.T) {
	for _, process := range []string{"crashed", "unrecorded", "recorded"} {
		inWorld(t, func(w *world) {
			a := w.start("a")
			b := w.start("b")
			s := a.open(1)
			a.report(s, unrecorded(1, 7))
			s.Close()
			a.acknowledge(2, trustNewBundle)
			b.acknowledge(2, trustNewBundle)
			sleep(30 * time.Second)
			b.report(b.open(1), map[string]*chanceryv1.ConsumersState{
				"crashed": state(1, 2), "unrecorded": unrecorded(2, 7), "recorded": unrecorded(2, 0),
			}[process])
			sleep(30 * time.Second)
			a.expect(process, 2, 0)
			b.expect(process, 0, map[string]int{"crashed": 1, "unrecorded": 2, "recorded": 2}[process])
		})
	}
}

func TestALateReportReleasesNoStandIn(t *testing.T) {
	inWorld(t, func(w *world) {
		r := w.start("a")
		earlier := r.open(1)
		sleep(time.Second)
		r.report(r.open(1), unrecorded(1, 7))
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
	inWorld(t, func(w *world) {
		r := w.start("a")
		s := r.open(1)
		m := unrecorded(1, 7)
		m.Details = []*chanceryv1.ReportedConsumer{lags("envoy", false), lags("nginx", false)}
		r.report(s, m)
		s.Close()
		r.report(r.open(1), state(1, 2))
		r.acknowledge(2, trustNewBundle)
		sleep(15 * time.Second)
		all, _ := r.Laggards(time.Now(), 100)
		if len(all) != 1 || all[0].Process != "" || !strings.Contains(all[0].Why, "disk") {
			t.Errorf("it waits for %v", all)
		}
	})
}
